"""LCS: the longest common subsequence of two strings, by dynamic programming (Wagner and Fischer, 1974)."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_READ, GROUP_STRING, Call, declare, find_key, is_keyword, parse_integer_or_reply, reply_array, reply_bulk,
    reply_error, reply_integer, reply_map, reply_syntax_error, reply_text, string_or_empty,
)
from tenure._store.state.compiled cimport TYPE_STRING
from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    MAX_TABLE_CELLS = 1 << 27        # the size limit of the table: 512 MiB

cdef struct LcsMatch:
    # A contiguous match of the two strings.
    uint32_t a_offset
    uint32_t b_offset
    uint32_t size

cdef struct LcsOptions:
    bint with_ranges            # IDX
    bint length_only            # LEN
    bint with_match_length      # WITHMATCHLEN
    int64_t min_match_length    # MINMATCHLEN


cdef bint parse_lcs_options(Call* c, LcsOptions* o) noexcept nogil:
    cdef uint32_t i = 3
    memset(o, 0, sizeof(LcsOptions))
    while i < c.count:
        if is_keyword(c.arguments[i], b"idx"):
            o.with_ranges = True
        elif is_keyword(c.arguments[i], b"len"):
            o.length_only = True
        elif is_keyword(c.arguments[i], b"withmatchlen"):
            o.with_match_length = True
        elif is_keyword(c.arguments[i], b"minmatchlen") and i + 1 < c.count:
            i += 1
            if not parse_integer_or_reply(c, c.arguments[i], &o.min_match_length):
                return False
        else:
            reply_syntax_error(c)
            return False
        i += 1
    if o.with_ranges and o.length_only:
        reply_error(c, b"ERR If you want both the length and indexes, please just use IDX.")
        return False
    return True


cdef void fill_lcs_table(uint32_t* table, Key a, Key b) noexcept nogil:
    """Fill the table: cell (i, j) is the LCS length of the first i bytes of `a` and the first j bytes of `b`.

    Row 0 and column 0 must be zero already.
    """
    cdef uint64_t width = <uint64_t>b.size + 1, i, j
    cdef uint32_t* row
    for i in range(1, <uint64_t>a.size + 1):
        row = table + i * width
        for j in range(1, width):
            if a.bytes[i - 1] == b.bytes[j - 1]:
                row[j] = row[j - 1 - width] + 1
            else:
                row[j] = max(row[j - width], row[j - 1])


cdef bint backtrack_lcs(const uint32_t* table, Key a, Key b, Vec[LcsMatch]* runs) noexcept nogil:
    """Trace back through the table, from the last match to the first."""
    cdef uint64_t width = <uint64_t>b.size + 1
    cdef uint32_t i = a.size, j = b.size
    cdef LcsMatch run
    while i and j:
        run.size = 0
        while i and j and a.bytes[i - 1] == b.bytes[j - 1]:
            i -= 1
            j -= 1
            run.size += 1
        run.a_offset = i
        run.b_offset = j
        if run.size and not runs.push(run):
            return False
        if i and j:
            if table[(i - 1) * width + j] > table[i * width + j - 1]:
                i -= 1
            else:
                j -= 1
    return True


cdef void reply_span(Call* c, uint32_t begin, uint32_t size) noexcept nogil:
    reply_array(c, 2)
    reply_integer(c, begin)
    reply_integer(c, <int64_t>begin + size - 1)


cdef void reply_ranges(Call* c, const LcsOptions* o, const Vec[LcsMatch]* runs, uint32_t length) noexcept nogil:
    cdef uint64_t count = 0, i
    for i in range(runs.size):
        count += runs.data[i].size >= o.min_match_length
    reply_map(c, 2)
    reply_text(c, b"matches")
    reply_array(c, count)
    for i in range(runs.size):
        if runs.data[i].size >= o.min_match_length:
            reply_array(c, 3 if o.with_match_length else 2)
            reply_span(c, runs.data[i].a_offset, runs.data[i].size)
            reply_span(c, runs.data[i].b_offset, runs.data[i].size)
            if o.with_match_length:
                reply_integer(c, runs.data[i].size)
    reply_text(c, b"len")
    reply_integer(c, length)


cdef void reply_subsequence(Call* c, Key a, const Vec[LcsMatch]* runs, uint32_t length) noexcept nogil:
    cdef Vec[char] text
    cdef size_t i = runs.size
    memset(&text, 0, sizeof(text))
    if not text.reserve(length):
        c.out_of_memory = True
        return
    while i:
        i -= 1
        text.put(a.bytes + runs.data[i].a_offset, runs.data[i].size)
    c.out_of_memory = c.out_of_memory or text.failed
    reply_bulk(c, Key(text.data, <uint32_t>text.size))
    text.release()


cdef void lcs(Call* c) noexcept nogil:
    cdef Item* one = find_key(c, c.arguments[1])
    cdef Item* other = find_key(c, c.arguments[2])
    cdef Vec[LcsMatch] runs
    cdef LcsOptions o
    cdef Key a, b
    cdef uint64_t cells
    cdef uint32_t length
    cdef uint32_t* table
    if (one != NULL and one.type != TYPE_STRING) or (other != NULL and other.type != TYPE_STRING):
        reply_error(c, b"ERR The specified keys must contain string values")
        return
    if not parse_lcs_options(c, &o):
        return
    a = string_or_empty(c, one)
    b = string_or_empty(c, other)
    cells = (<uint64_t>a.size + 1) * (<uint64_t>b.size + 1)
    table = <uint32_t*>calloc(cells, sizeof(uint32_t)) if cells <= MAX_TABLE_CELLS else NULL
    if table == NULL:
        reply_error(c, b"ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
        return
    fill_lcs_table(table, a, b)
    length = table[cells - 1]
    memset(&runs, 0, sizeof(runs))
    if o.length_only:
        reply_integer(c, length)
    elif not backtrack_lcs(table, a, b, &runs):
        c.out_of_memory = True
    elif o.with_ranges:
        reply_ranges(c, &o, &runs, length)
    else:
        reply_subsequence(c, a, &runs, length)
    runs.release()
    free(table)


declare(b"lcs", lcs, -3, FLAG_READ, 1, 2, 1, GROUP_STRING, b"7.0.0", b"Returns the longest common subsequence of two strings.")
