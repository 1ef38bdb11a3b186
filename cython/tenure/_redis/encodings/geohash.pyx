"""Encodes and decodes geohashes, computes distances, and finds the cells that cover an area."""

from libc.math cimport M_PI, asin, cos, fabs, floor, sin, sqrt
from libc.stdint cimport int64_t


cdef enum:
    BITS_PER_COORDINATE = 26

cdef double EARTH_RADIUS_M = 6_372_797.560856  # metres
cdef double MAX_LATITUDE = 85.05112878
cdef const char* GEOHASH_ALPHABET = b"0123456789bcdefghjkmnpqrstuvwxyz"


cdef inline double radians(double degrees) noexcept nogil:
    return degrees * (M_PI / 180)


cdef bint is_valid_point(Point point) noexcept nogil:
    return -180 <= point.longitude <= 180 and -MAX_LATITUDE <= point.latitude <= MAX_LATITUDE


# -------------------------------------------------------------------------------------------------------------- scores

cdef uint64_t spread_bits(uint64_t bits) noexcept nogil:
    """Insert a zero bit before each of 32 bits."""
    bits = (bits | bits << 16) & <uint64_t>0x0000FFFF0000FFFF
    bits = (bits | bits << 8) & <uint64_t>0x00FF00FF00FF00FF
    bits = (bits | bits << 4) & <uint64_t>0x0F0F0F0F0F0F0F0F
    bits = (bits | bits << 2) & <uint64_t>0x3333333333333333
    return (bits | bits << 1) & <uint64_t>0x5555555555555555


cdef uint64_t compact_bits(uint64_t bits) noexcept nogil:
    """Extract the bits at even positions: the inverse of `spread_bits`."""
    bits &= <uint64_t>0x5555555555555555
    bits = (bits | bits >> 1) & <uint64_t>0x3333333333333333
    bits = (bits | bits >> 2) & <uint64_t>0x0F0F0F0F0F0F0F0F
    bits = (bits | bits >> 4) & <uint64_t>0x00FF00FF00FF00FF
    bits = (bits | bits >> 8) & <uint64_t>0x0000FFFF0000FFFF
    return (bits | bits >> 16) & <uint64_t>0x00000000FFFFFFFF


cdef inline uint64_t interleave(uint64_t latitude, uint64_t longitude) noexcept nogil:
    return spread_bits(latitude) | spread_bits(longitude) << 1


cdef inline uint64_t quantize_degrees(double degrees, double top) noexcept nogil:
    cdef uint64_t steps = <uint64_t>1 << BITS_PER_COORDINATE
    return min(<uint64_t>((degrees + top) / (2 * top) * steps), steps - 1)


cdef inline double cell_centre_degrees(uint64_t step, double top) noexcept nogil:
    cdef double steps = <double>(<uint64_t>1 << BITS_PER_COORDINATE)
    cdef double low = -top + step / steps * (2 * top), high = -top + (step + 1) / steps * (2 * top)
    return max(-top, min(top, (low + high) / 2))


cdef uint64_t point_score(Point point) noexcept nogil:
    return interleave(quantize_degrees(point.latitude, MAX_LATITUDE), quantize_degrees(point.longitude, 180))


cdef Point point_from_score(uint64_t score) noexcept nogil:
    cdef Point point
    point.latitude = cell_centre_degrees(compact_bits(score), MAX_LATITUDE)
    point.longitude = cell_centre_degrees(compact_bits(score >> 1), 180)
    return point


cdef void point_geohash(Point point, char* into) noexcept nogil:
    cdef uint64_t bits = interleave(quantize_degrees(point.latitude, 90), quantize_degrees(point.longitude, 180))
    cdef uint32_t i
    for i in range(10):
        into[i] = GEOHASH_ALPHABET[bits >> (47 - 5 * i) & 31]
    into[10] = c"0"             # 52 bits fill only ten characters, so the last one is padding


# ----------------------------------------------------------------------------------------------------------- distances

cdef double latitude_distance(double a, double b) noexcept nogil:
    return EARTH_RADIUS_M * fabs(radians(b) - radians(a))


cdef double distance_between(Point a, Point b) noexcept nogil:
    """Compute the distance with the haversine formula."""
    cdef double up = sin((radians(b.latitude) - radians(a.latitude)) / 2)
    cdef double aside = sin((radians(b.longitude) - radians(a.longitude)) / 2)
    return 2 * EARTH_RADIUS_M * asin(sqrt(up * up + cos(radians(a.latitude)) * cos(radians(b.latitude)) * aside * aside))


cdef uint32_t cells_around(Point point, double aside, double along, Cell* cells) noexcept nogil:
    """Use the finest grid in which two rows and two columns cover the area."""
    cdef double up = along / EARTH_RADIUS_M * (180 / M_PI) + 1e-6, edge, ratio, east
    cdef double south = max(point.latitude - up, -MAX_LATITUDE), north = min(point.latitude + up, MAX_LATITUDE)
    cdef int64_t rows[2]
    cdef int64_t columns[2]
    cdef int64_t row, column, count
    cdef uint32_t steps = BITS_PER_COORDINATE, found = 0, unused
    edge = cos(radians(max(fabs(south), fabs(north))))      # a degree of longitude is shortest there
    ratio = sin(min(aside / (2 * EARTH_RADIUS_M), M_PI / 2)) / edge
    east = 180 if ratio >= 1 else min(2 * asin(ratio) * (180 / M_PI) + 1e-6, <double>180)
    while True:
        count = <int64_t>1 << steps
        rows[0] = <int64_t>floor((south + MAX_LATITUDE) / (2 * MAX_LATITUDE) * count)
        rows[1] = min(<int64_t>floor((north + MAX_LATITUDE) / (2 * MAX_LATITUDE) * count), count - 1)
        columns[0] = <int64_t>floor((point.longitude - east + 180) / 360 * count)
        columns[1] = <int64_t>floor((point.longitude + east + 180) / 360 * count)
        if steps == 0 or (rows[1] - rows[0] <= 1 and columns[1] - columns[0] <= 1 and count > 1):
            break
        steps -= 1
    if steps == 0:
        rows[0] = rows[1] = columns[0] = columns[1] = 0
    unused = 2 * (BITS_PER_COORDINATE - steps)
    for row in range(rows[0], rows[1] + 1):
        for column in range(columns[0], columns[1] + 1):
            cells[found].first = interleave(<uint64_t>row, <uint64_t>((column + count) % count)) << unused
            cells[found].end = cells[found].first + (<uint64_t>1 << unused)
            found += 1
    return found
