"""The GEO commands: a sorted set whose scores are geohashes (`geohash.pxd`), and searches by distance."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_LINEAR, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_GEO, Call,
    declare, is_keyword, parse_float, parse_float_or_reply, parse_integer_or_reply, read_typed, record_write_result,
    reply_array, reply_bulk, reply_error, reply_formatted_float, reply_integer, reply_nil, reply_nil_array,
    reply_syntax_error,
)
from tenure._redis.encodings.compiled cimport (
    MAX_CELLS, SCORE_BYTES, Cell, Point, ScoredMember, cells_around, distance_between, encode_sortable_score,
    is_valid_point, latitude_distance, member_of, point_from_score, point_geohash, point_score, score_of, sortable_score,
    store_scored_members,
)
from tenure._redis.encodings.floats cimport FLOAT_BYTES, encode_long_double
from tenure._store.state.compiled cimport (
    TYPE_SORTED_SET, Element, ElementWalk, element_find, walk_element, walk_next, walk_seek,
)
from tenure._store.tree.compiled cimport Item, Key


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint parse_point(Call* c, uint32_t i, Point* point) noexcept nogil:
    cdef char text[800]
    if (
        not parse_float_or_reply(c, c.arguments[i], &point.longitude)
        or not parse_float_or_reply(c, c.arguments[i + 1], &point.latitude)
    ):
        return False
    if is_valid_point(point[0]):
        return True
    snprintf(text, sizeof(text), b"ERR invalid longitude,latitude pair %f,%f", point.longitude, point.latitude)
    reply_error(c, text)
    return False


cdef bint parse_distance_unit(Call* c, Key word, double* metres) noexcept nogil:
    if is_keyword(word, b"m"):
        metres[0] = 1
    elif is_keyword(word, b"km"):
        metres[0] = 1000
    elif is_keyword(word, b"ft"):
        metres[0] = 0.3048
    elif is_keyword(word, b"mi"):
        metres[0] = 1609.34
    else:
        reply_error(c, b"ERR unsupported unit provided. please use M, KM, FT, MI")
        return False
    return True


cdef inline Item* read_geo_set(Call* c, Key key, bint* refused) noexcept nogil:
    return read_typed(c, key, TYPE_SORTED_SET, refused)


cdef bint find_point(Call* c, const Item* item, Key member, Point* point) noexcept nogil:
    cdef Element element
    if item == NULL or not element_find(c.base, item, member, &element):
        return False
    point[0] = point_from_score(<uint64_t>score_of(&element))
    return True


# -------------------------------------------------------------------------------------------------------------- members

cdef void geoadd(Call* c) noexcept nogil:
    cdef Vec[ScoredMember] members
    cdef uint32_t i = 2
    cdef ZaddOptions how
    cdef ScoredMember one
    cdef Point point
    memset(&how, 0, sizeof(how))
    memset(&members, 0, sizeof(members))
    memset(&one, 0, sizeof(one))
    while i < c.count:
        if is_keyword(c.arguments[i], b"nx"):
            how.nx = True
        elif is_keyword(c.arguments[i], b"xx"):
            how.xx = True
        elif is_keyword(c.arguments[i], b"ch"):
            how.ch = True
        else:
            break
        i += 1
    if i == c.count or (c.count - i) % 3 or (how.nx and how.xx):
        reply_syntax_error(c)
        return
    while i < c.count:
        if not parse_point(c, i, &point):
            members.release()
            return
        one.member = c.arguments[i + 2]
        one.score = <double>point_score(point)
        if not record_write_result(c, members.push(one)):
            members.release()
            return
        i += 3
    add_scored_members(c, &how, &members)
    members.release()


cdef void reply_coordinate(Call* c, double degrees) noexcept nogil:
    cdef char text[FLOAT_BYTES]
    cdef Key encoded
    encoded.bytes = text
    encoded.size = <uint32_t>encode_long_double(degrees, text)
    reply_formatted_float(c, encoded)


cdef void reply_point(Call* c, Point point) noexcept nogil:
    reply_array(c, 2)
    reply_coordinate(c, point.longitude)
    reply_coordinate(c, point.latitude)


cdef void reply_distance(Call* c, double distance) noexcept nogil:
    cdef char text[64]
    cdef Key encoded
    encoded.bytes = text
    encoded.size = <uint32_t>snprintf(text, sizeof(text), b"%.4f", distance)
    reply_bulk(c, encoded)


cdef void geopos(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = read_geo_set(c, c.arguments[1], &refused)
    cdef Point point
    cdef uint32_t i
    if refused:
        return
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        if find_point(c, item, c.arguments[i], &point):
            reply_point(c, point)
        else:
            reply_nil_array(c)


cdef void geohash(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = read_geo_set(c, c.arguments[1], &refused)
    cdef char letters[11]
    cdef Point point
    cdef Key text
    cdef uint32_t i
    if refused:
        return
    text.bytes = letters
    text.size = sizeof(letters)
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        if find_point(c, item, c.arguments[i], &point):
            point_geohash(point, letters)
            reply_bulk(c, text)
        else:
            reply_nil(c)


cdef void geodist(Call* c) noexcept nogil:
    cdef double metres = 1
    cdef bint refused
    cdef Item* item
    cdef Point a, b
    if c.count == 5 and not parse_distance_unit(c, c.arguments[4], &metres):
        return
    if c.count > 5:
        reply_syntax_error(c)
        return
    item = read_geo_set(c, c.arguments[1], &refused)
    if refused:
        return
    if find_point(c, item, c.arguments[2], &a) and find_point(c, item, c.arguments[3], &b):
        reply_distance(c, distance_between(a, b) / metres)
    else:
        reply_nil(c)


# ------------------------------------------------------------------------------------------------------------ searches

cdef enum SearchCommand:
    BY_RADIUS, BY_RADIUS_OF_MEMBER, SEARCH, SEARCH_STORE

cdef enum DistanceOrder:
    ANY_ORDER, NEAREST, FARTHEST

cdef struct GeoSearch:
    Item* item                  # null if the key does not exist
    Point centre
    double metres_per_unit      # metres per unit
    double radius               # in metres; negative for a box
    double width
    double height
    bint has_centre             # a centre was given
    bint from_member
    bint has_shape              # a radius or a box was given
    bint with_distances         # WITHDIST, and so on
    bint with_coordinates
    bint with_scores
    DistanceOrder order
    bint accept_any             # ANY: stop at the first matches
    int64_t limit               # 0 if none
    Key target                  # the destination key; if its bytes are null, the result is sent as the reply
    bint stores_distances


cdef bint parse_geo_length(Call* c, Key argument, const char* otherwise, double* length) noexcept nogil:
    if parse_float(argument, length):
        return True
    reply_error(c, otherwise)
    return False


cdef bint parse_radius(Call* c, uint32_t i, GeoSearch* s) noexcept nogil:
    if not parse_geo_length(c, c.arguments[i], b"ERR need numeric radius", &s.radius):
        return False
    if s.radius < 0:
        reply_error(c, b"ERR radius cannot be negative")
        return False
    if not parse_distance_unit(c, c.arguments[i + 1], &s.metres_per_unit):
        return False
    s.radius *= s.metres_per_unit
    s.has_shape = True
    return True


cdef bint parse_box(Call* c, uint32_t i, GeoSearch* s) noexcept nogil:
    if (
        not parse_geo_length(c, c.arguments[i], b"ERR need numeric width", &s.width)
        or not parse_geo_length(c, c.arguments[i + 1], b"ERR need numeric height", &s.height)
    ):
        return False
    if s.width < 0 or s.height < 0:
        reply_error(c, b"ERR height or width cannot be negative")
        return False
    if not parse_distance_unit(c, c.arguments[i + 2], &s.metres_per_unit):
        return False
    s.width *= s.metres_per_unit
    s.height *= s.metres_per_unit
    s.radius = -1
    s.has_shape = True
    return True


cdef bint parse_centre_member(Call* c, Key member, GeoSearch* s) noexcept nogil:
    s.has_centre = s.from_member = True
    if s.item == NULL or find_point(c, s.item, member, &s.centre):
        return True
    reply_error(c, b"ERR could not decode requested zset member")
    return False


cdef uint32_t parse_search_flag(Call* c, uint32_t i, GeoSearch* s) noexcept nogil:
    """Parse an option that has no arguments. Returns 1, or 0 if the argument at `i` is not such an option."""
    cdef Key word = c.arguments[i]
    if is_keyword(word, b"withdist"):
        s.with_distances = True
    elif is_keyword(word, b"withhash"):
        s.with_scores = True
    elif is_keyword(word, b"withcoord"):
        s.with_coordinates = True
    elif is_keyword(word, b"any"):
        s.accept_any = True
    elif is_keyword(word, b"asc"):
        s.order = NEAREST
    elif is_keyword(word, b"desc"):
        s.order = FARTHEST
    else:
        return 0
    return 1


cdef bint parse_search_option(Call* c, uint32_t* i, SearchCommand search_command, GeoSearch* s) noexcept nogil:
    """Parse an option with arguments, and move `i` past them."""
    cdef bint searches = search_command >= SEARCH, boxed = s.has_shape and s.radius < 0
    cdef uint32_t at = i[0], left = c.count - at - 1
    cdef Key word = c.arguments[at]
    if is_keyword(word, b"count") and left:
        i[0] += 2
        if not parse_integer_or_reply(c, c.arguments[at + 1], &s.limit):
            return False
        if s.limit <= 0:
            reply_error(c, b"ERR COUNT must be > 0")
            return False
        return True
    if (not searches and c.command.flags & FLAG_WRITE and left
            and (is_keyword(word, b"store") or is_keyword(word, b"storedist"))):
        i[0] += 2
        s.target = c.arguments[at + 1]
        s.stores_distances = is_keyword(word, b"storedist")
        return True
    if search_command == SEARCH_STORE and is_keyword(word, b"storedist"):
        i[0] += 1
        s.stores_distances = True
        return True
    if searches and is_keyword(word, b"frommember") and left and (not s.has_centre or s.from_member):
        i[0] += 2
        return parse_centre_member(c, c.arguments[at + 1], s)
    if searches and is_keyword(word, b"fromlonlat") and left >= 2 and not s.from_member:
        i[0] += 3
        s.has_centre = True
        return parse_point(c, at + 1, &s.centre)
    if searches and is_keyword(word, b"byradius") and left >= 2 and not boxed:
        i[0] += 3
        return parse_radius(c, at + 1, s)
    if searches and is_keyword(word, b"bybox") and left >= 3 and (not s.has_shape or boxed):
        i[0] += 4
        return parse_box(c, at + 1, s)
    reply_syntax_error(c)
    return False


cdef bint check_search_options(Call* c, SearchCommand search_command, const GeoSearch* s) noexcept nogil:
    cdef char text[160]
    if s.target.bytes != NULL and (s.with_distances or s.with_coordinates or s.with_scores):
        snprintf(
            text, sizeof(text), b"ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
            <const char*>b"GEOSEARCHSTORE" if search_command == SEARCH_STORE else <const char*>b"STORE option in GEORADIUS")
    elif not s.has_centre:
        snprintf(
            text, sizeof(text), b"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for %.*s",
            <int>c.arguments[0].size, c.arguments[0].bytes)
    elif not s.has_shape:
        snprintf(
            text, sizeof(text), b"ERR exactly one of BYRADIUS and BYBOX can be specified for %.*s",
            <int>c.arguments[0].size, c.arguments[0].bytes)
    elif s.accept_any and s.limit == 0:
        snprintf(text, sizeof(text), b"ERR the ANY argument requires COUNT argument")
    else:
        return True
    reply_error(c, text)
    return False


cdef bint parse_geo_search(Call* c, SearchCommand search_command, GeoSearch* s) noexcept nogil:
    cdef uint32_t source = 2 if search_command == SEARCH_STORE else 1, i = source + 1, words
    cdef bint refused
    memset(s, 0, sizeof(GeoSearch))
    s.metres_per_unit = 1
    s.item = read_geo_set(c, c.arguments[source], &refused)
    if refused:
        return False
    if search_command == BY_RADIUS:
        s.has_centre = True
        if not parse_point(c, 2, &s.centre) or not parse_radius(c, 4, s):
            return False
        i = 6
    elif search_command == BY_RADIUS_OF_MEMBER:
        s.has_shape = True
        if not parse_centre_member(c, c.arguments[2], s) or (s.item != NULL and not parse_radius(c, 3, s)):
            return False
        i = 5
    elif search_command == SEARCH_STORE:
        s.target = c.arguments[1]
    while i < c.count:
        words = parse_search_flag(c, i, s)
        i += words
        if words == 0 and not parse_search_option(c, &i, search_command, s):
            return False
    if s.limit and s.order == ANY_ORDER and not s.accept_any:
        s.order = NEAREST
    return check_search_options(c, search_command, s)


cdef struct GeoMatch:
    Key member
    double score
    double distance             # metres
    Point point

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_found "std::sort"(GeoMatch* begin, GeoMatch* end, bint (*before)(GeoMatch a, GeoMatch b) noexcept nogil) noexcept


cdef bint is_in_search_area(const GeoSearch* s, Point point, double* distance) noexcept nogil:
    cdef Point same_latitude = s.centre
    distance[0] = distance_between(s.centre, point)
    if s.radius >= 0:
        return distance[0] <= s.radius
    same_latitude.latitude = point.latitude
    return (
        latitude_distance(point.latitude, s.centre.latitude) <= s.height / 2
        and distance_between(point, same_latitude) <= s.width / 2
    )


cdef bint search_cell(Call* c, const GeoSearch* s, Cell cell, Vec[GeoMatch]* found) noexcept nogil:
    cdef char front[SCORE_BYTES]
    cdef Element element
    cdef GeoMatch one
    cdef Key begin
    cdef ElementWalk w
    begin.bytes = front
    begin.size = SCORE_BYTES
    encode_sortable_score(sortable_score(<double>cell.first), front)
    walk_seek(&w, c.base, s.item, begin)
    while walk_element(&w, &element) and score_of(&element) < <double>cell.end:
        if s.accept_any and found.size == <uint64_t>s.limit:
            break
        one.member = member_of(&element)
        one.score = score_of(&element)
        one.point = point_from_score(<uint64_t>one.score)
        if is_in_search_area(s, one.point, &one.distance) and not found.push(one):
            return False
        walk_next(&w)
    return True


cdef bint is_nearer(GeoMatch a, GeoMatch b) noexcept nogil:
    return a.distance < b.distance


cdef bint is_farther(GeoMatch a, GeoMatch b) noexcept nogil:
    return a.distance > b.distance


cdef bint find_geo_matches(Call* c, const GeoSearch* s, Vec[GeoMatch]* found) noexcept nogil:
    cdef Cell cells[MAX_CELLS]
    cdef uint32_t count, i
    if s.item == NULL:
        return True
    if s.radius >= 0:
        count = cells_around(s.centre, s.radius, s.radius, cells)
    else:
        count = cells_around(s.centre, s.width / 2, s.height / 2, cells)
    for i in range(count):
        if not search_cell(c, s, cells[i], found):
            return False
    if s.order != ANY_ORDER:
        sort_found(found.data, found.data + found.size, is_nearer if s.order == NEAREST else is_farther)
    if s.limit:
        found.size = min(found.size, <uint64_t>s.limit)
    return True


cdef void reply_geo_matches(Call* c, const GeoSearch* s, const Vec[GeoMatch]* found) noexcept nogil:
    cdef uint32_t more = s.with_distances + s.with_coordinates + s.with_scores
    cdef GeoMatch* one
    cdef uint64_t i
    reply_array(c, found.size)
    for i in range(found.size):
        one = &found.data[i]
        if more:
            reply_array(c, 1 + more)
        reply_bulk(c, one.member)
        if s.with_distances:
            reply_distance(c, one.distance / s.metres_per_unit)
        if s.with_scores:
            reply_integer(c, <int64_t>one.score)
        if s.with_coordinates:
            reply_point(c, one.point)


cdef void store_geo_matches(Call* c, const GeoSearch* s, const Vec[GeoMatch]* found) noexcept nogil:
    cdef Vec[ScoredMember] members
    cdef ScoredMember one
    cdef uint64_t i
    memset(&members, 0, sizeof(members))
    memset(&one, 0, sizeof(one))
    if not record_write_result(c, members.reserve(found.size)):
        return
    for i in range(found.size):
        one.member = found.data[i].member
        one.score = found.data[i].distance / s.metres_per_unit if s.stores_distances else found.data[i].score
        members.push(one)
    store_scored_members(c, s.target, &members)
    members.release()


cdef void run_geo_search(Call* c, SearchCommand search_command) noexcept nogil:
    cdef Vec[GeoMatch] found
    cdef GeoSearch s
    if not parse_geo_search(c, search_command, &s):
        return
    memset(&found, 0, sizeof(found))
    if not find_geo_matches(c, &s, &found):
        c.out_of_memory = c.store_full = True
    elif s.target.bytes != NULL:
        store_geo_matches(c, &s, &found)
    else:
        reply_geo_matches(c, &s, &found)
    found.release()


cdef void georadius(Call* c) noexcept nogil:
    run_geo_search(c, BY_RADIUS)


cdef void georadiusbymember(Call* c) noexcept nogil:
    run_geo_search(c, BY_RADIUS_OF_MEMBER)


cdef void geosearch(Call* c) noexcept nogil:
    run_geo_search(c, SEARCH)


cdef void geosearchstore(Call* c) noexcept nogil:
    run_geo_search(c, SEARCH_STORE)


declare(b"geoadd", geoadd, -5, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GEO, b"3.2.0",
        b"Adds locations.")
declare(b"geodist", geodist, -4, FLAG_READ | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GEO, b"3.2.0",
        b"Returns the distance between two locations.")
declare(b"geohash", geohash, -2, FLAG_READ, 1, 1, 1, GROUP_GEO, b"3.2.0", b"Returns the geohashes of locations.")
declare(b"geopos", geopos, -2, FLAG_READ, 1, 1, 1, GROUP_GEO, b"3.2.0", b"Returns the coordinates of locations.")
declare(b"georadius", georadius, -6, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 1, 1, 1, GROUP_GEO,
        b"3.2.0", b"Returns or stores the locations around a point.")
declare(b"georadius_ro", georadius, -6, FLAG_READ, 1, 1, 1, GROUP_GEO, b"3.2.10", b"Returns the locations around a point.")
declare(b"georadiusbymember", georadiusbymember, -5, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 1, 1, 1,
        GROUP_GEO, b"3.2.0", b"Returns or stores the locations around another one.")
declare(b"georadiusbymember_ro", georadiusbymember, -5, FLAG_READ, 1, 1, 1, GROUP_GEO, b"3.2.10",
        b"Returns the locations around another one.")
declare(b"geosearch", geosearch, -7, FLAG_READ, 1, 1, 1, GROUP_GEO, b"6.2.0", b"Returns the locations in a circle or a box.")
declare(b"geosearchstore", geosearchstore, -8, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1,
        2, 1, GROUP_GEO, b"6.2.0", b"Stores the locations in a circle or a box.")
