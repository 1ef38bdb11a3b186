# Geohashes as sorted-set scores: 26 bits each of latitude and longitude, interleaved, highest first.
#
# Nearby points mostly have close scores, so an area is a few score intervals. As in Redis, the Earth is a sphere.

from libc.stdint cimport uint32_t, uint64_t

cdef struct Point:
    double longitude            # degrees, -180 to 180
    double latitude             # degrees, up to 85.05112878 either way: the limit of the Mercator projection

cdef struct Cell:
    # The scores from `first` up to, but not including, `end`.
    uint64_t first
    uint64_t end

cdef enum:
    MAX_CELLS = 4

cdef bint is_valid_point(Point point) noexcept nogil
cdef uint64_t point_score(Point point) noexcept nogil
cdef Point point_from_score(uint64_t score) noexcept nogil  # the centre of this score's cell
cdef void point_geohash(Point point, char* into) noexcept nogil     # writes the 11 characters of the standard geohash
cdef double distance_between(Point a, Point b) noexcept nogil       # metres
cdef double latitude_distance(double a, double b) noexcept nogil
# Finds the cells that cover a box of the given half width and half height in metres. Returns their count.
cdef uint32_t cells_around(Point point, double aside, double along, Cell* cells) noexcept nogil
