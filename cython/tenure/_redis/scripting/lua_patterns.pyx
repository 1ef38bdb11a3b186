"""Lua 5.1's string.find, match, gmatch and gsub, with a time limit.

Lua's own matcher backtracks and cannot be interrupted, so a pattern of thirty bytes can run for years. This one checks
the clock.

    item       one byte: a literal, `.`, `%a` or `[set]`; optionally followed by `*`, `+`, `-` or `?`
    (...)      a capture; `()` captures the position
    %1         a back reference        %b()   a balanced match        %f[set]   a frontier
    ^ $        anchors; `^` is special only at the start of the pattern, and `$` only at its end

A repeated item takes the longest match first (`-`: the shortest), and backtracks until the rest of the pattern matches.
"""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memchr, memcmp, strlen

cdef extern from "<ctype.h>" nogil:
    int isalnum(int letter) noexcept
    int isalpha(int letter) noexcept
    int iscntrl(int letter) noexcept
    int isdigit(int letter) noexcept
    int islower(int letter) noexcept
    int ispunct(int letter) noexcept
    int isspace(int letter) noexcept
    int isupper(int letter) noexcept
    int isxdigit(int letter) noexcept
    int tolower(int letter) noexcept

cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* word, size_t word_size) noexcept

cdef enum:
    MAX_CAPTURES = 32
    MAX_MATCH_DEPTH = 200            # the matcher's recursion limit
    MAX_GSUB_BYTES = 64 << 20        # maximum size of gsub's result
    UNFINISHED_CAPTURE = -1          # special values of `Capture.size`
    POSITION_CAPTURE = -2

cdef struct Capture:
    const char* at
    int64_t size

cdef struct MatchState:
    State* state
    Interpreter* interpreter
    const char* begin           # the start of the subject string
    const char* end
    const char* pattern_end
    int depth
    int capture_count
    Capture captures[MAX_CAPTURES]


# -------------------------------------------------------------------------------------------------------- single bytes

cdef bint is_of_class(int letter, int kind) noexcept nogil:
    cdef int lower = tolower(kind)
    cdef bint found
    if lower == c"a":
        found = isalpha(letter) != 0
    elif lower == c"c":
        found = iscntrl(letter) != 0
    elif lower == c"d":
        found = isdigit(letter) != 0
    elif lower == c"l":
        found = islower(letter) != 0
    elif lower == c"p":
        found = ispunct(letter) != 0
    elif lower == c"s":
        found = isspace(letter) != 0
    elif lower == c"u":
        found = isupper(letter) != 0
    elif lower == c"w":
        found = isalnum(letter) != 0
    elif lower == c"x":
        found = isxdigit(letter) != 0
    elif lower == c"z":
        found = letter == 0
    else:
        return kind == letter
    return found != (isupper(kind) != 0)


cdef const char* item_end(MatchState* m, const char* p) noexcept nogil:
    """The position after one item, excluding its quantifier."""
    cdef char first = p[0]
    p += 1
    if first == c"%":
        if p == m.pattern_end:
            lua.raise_(m.state, b"malformed pattern (ends with '%%')")
        return p + 1
    if first != c"[":
        return p
    if p < m.pattern_end and p[0] == c"^":
        p += 1
    while True:                 # a leading bracket belongs to the set
        if p == m.pattern_end:
            lua.raise_(m.state, b"malformed pattern (missing ']')")
        first = p[0]
        p += 1
        if first == c"%" and p < m.pattern_end:
            p += 1
        if p < m.pattern_end and p[0] == c"]":
            return p + 1


cdef bint is_in_set(int letter, const char* p, const char* last) noexcept nogil:
    """`p` is at the opening bracket, and `last` at the closing one."""
    cdef bint found = True
    p += 1
    if p[0] == c"^":
        found = False
        p += 1
    while p < last:
        if p[0] == c"%":
            if is_of_class(letter, <unsigned char>p[1]):
                return found
            p += 2
        elif p[1] == c"-" and p + 2 < last:
            if <unsigned char>p[0] <= letter <= <unsigned char>p[2]:
                return found
            p += 3
        else:
            if <unsigned char>p[0] == letter:
                return found
            p += 1
    return not found


cdef bint matches_single(MatchState* m, const char* s, const char* p, const char* behind) noexcept nogil:
    cdef int letter
    if s >= m.end:
        return False
    letter = <unsigned char>s[0]
    if p[0] == c".":
        return True
    if p[0] == c"%":
        return is_of_class(letter, <unsigned char>p[1])
    if p[0] == c"[":
        return is_in_set(letter, p, behind - 1)
    return <unsigned char>p[0] == letter


# ------------------------------------------------------------------------------------------------------------- matching

cdef const char* match_balanced(MatchState* m, const char* s, const char* p) noexcept nogil:
    cdef int depth = 1
    if p + 1 >= m.pattern_end:
        lua.raise_(m.state, b"unbalanced pattern")
    if s >= m.end or s[0] != p[0]:
        return NULL
    s += 1
    while s < m.end:
        if s[0] == p[1]:
            depth -= 1
            if depth == 0:
                return s + 1
        elif s[0] == p[0]:
            depth += 1
        s += 1
    return NULL


cdef const char* match_greedy(MatchState* m, const char* s, const char* p, const char* behind, int64_t least) noexcept nogil:
    cdef int64_t count = 0
    cdef const char* found
    while matches_single(m, s + count, p, behind):
        count += 1
    count_work(m.state, m.interpreter, <uint32_t>min(count, <int64_t>1 << 20))
    while count >= least:
        found = match_rest(m, s + count, behind + 1)
        if found != NULL:
            return found
        count -= 1
    return NULL


cdef const char* match_lazy(MatchState* m, const char* s, const char* p, const char* behind) noexcept nogil:
    cdef const char* found
    while True:
        found = match_rest(m, s, behind + 1)
        if found != NULL:
            return found
        if not matches_single(m, s, p, behind):
            return NULL
        s += 1


cdef const char* start_capture(MatchState* m, const char* s, const char* p, int64_t size) noexcept nogil:
    cdef const char* found
    if m.capture_count == MAX_CAPTURES:
        lua.raise_(m.state, b"too many captures")
    m.captures[m.capture_count].at = s
    m.captures[m.capture_count].size = size
    m.capture_count += 1
    found = match_rest(m, s, p)
    if found == NULL:
        m.capture_count -= 1
    return found


cdef const char* end_capture(MatchState* m, const char* s, const char* p) noexcept nogil:
    cdef int i = m.capture_count - 1
    cdef const char* found
    while i >= 0 and m.captures[i].size != UNFINISHED_CAPTURE:
        i -= 1
    if i < 0:
        lua.raise_(m.state, b"invalid pattern capture")
    m.captures[i].size = s - m.captures[i].at
    found = match_rest(m, s, p)
    if found == NULL:
        m.captures[i].size = UNFINISHED_CAPTURE
    return found


cdef const char* match_back_reference(MatchState* m, const char* s, int digit) noexcept nogil:
    cdef int i = digit - c"1"
    cdef int64_t size
    if i < 0 or i >= m.capture_count or m.captures[i].size == UNFINISHED_CAPTURE:
        lua.raise_(m.state, b"invalid capture index")
    size = m.captures[i].size
    if size != POSITION_CAPTURE and m.end - s >= size and memcmp(m.captures[i].at, s, size) == 0:
        return s + size
    return NULL


cdef bint is_frontier(MatchState* m, const char* s, const char* p, const char* behind) noexcept nogil:
    cdef int before = <unsigned char>(s - 1)[0] if s > m.begin else 0
    cdef int here = <unsigned char>s[0] if s < m.end else 0
    return not is_in_set(before, p, behind - 1) and is_in_set(here, p, behind - 1)


cdef const char* match_rest(MatchState* m, const char* s, const char* p) noexcept nogil:
    """Match the pattern from `p` against the text from `s`. Returns the end of the match, or null."""
    cdef const char* found
    if m.depth == MAX_MATCH_DEPTH:
        lua.raise_(m.state, b"pattern too complex")
    m.depth += 1
    found = match_here(m, s, p)
    m.depth -= 1
    return found


cdef const char* match_here(MatchState* m, const char* s, const char* p) noexcept nogil:
    cdef const char* behind
    cdef char repeat
    while p < m.pattern_end:
        count_work(m.state, m.interpreter, 1)
        if p[0] == c"(":
            if p + 1 < m.pattern_end and p[1] == c")":
                return start_capture(m, s, p + 2, POSITION_CAPTURE)
            return start_capture(m, s, p + 1, UNFINISHED_CAPTURE)
        if p[0] == c")":
            return end_capture(m, s, p + 1)
        if p[0] == c"$" and p + 1 == m.pattern_end:
            return s if s == m.end else NULL
        if p[0] == c"%" and p + 1 < m.pattern_end:
            if p[1] == c"b":
                s = match_balanced(m, s, p + 2)
                if s == NULL:
                    return NULL
                p += 4
                continue
            if p[1] == c"f":
                p += 2
                if p == m.pattern_end or p[0] != c"[":
                    lua.raise_(m.state, b"missing '[' after '%%f' in pattern")
                behind = item_end(m, p)
                if not is_frontier(m, s, p, behind):
                    return NULL
                p = behind
                continue
            if c"0" <= p[1] <= c"9":
                s = match_back_reference(m, s, p[1])
                if s == NULL:
                    return NULL
                p += 2
                continue
        behind = item_end(m, p)
        repeat = behind[0] if behind < m.pattern_end else 0
        if repeat == c"*" or repeat == c"+":
            return match_greedy(m, s, p, behind, repeat == c"+")
        if repeat == c"-":
            return match_lazy(m, s, p, behind)
        if repeat == c"?":
            if matches_single(m, s, p, behind):
                found = match_rest(m, s + 1, behind + 1)
                if found != NULL:
                    return found
            p = behind + 1
            continue
        if not matches_single(m, s, p, behind):
            return NULL
        s += 1
        p = behind
    return s


# ------------------------------------------------------------------------------------------------------------- captures

cdef void push_capture(MatchState* m, int i, const char* s, const char* e) noexcept nogil:
    """Push capture `i`. If the pattern has no captures, capture 0 is the whole match, from `s` to `e`."""
    if i >= m.capture_count:
        if i != 0:
            lua.raise_(m.state, b"invalid capture index")
        lua.pushlstring(m.state, s, e - s)
    elif m.captures[i].size == UNFINISHED_CAPTURE:
        lua.raise_(m.state, b"unfinished capture")
    elif m.captures[i].size == POSITION_CAPTURE:
        lua.pushnumber(m.state, <double>(m.captures[i].at - m.begin + 1))
    else:
        lua.pushlstring(m.state, m.captures[i].at, m.captures[i].size)


cdef int push_captures(MatchState* m, const char* s, const char* e, bint whole) noexcept nogil:
    """Push all captures and return their number. If there are none and `whole` is set, push the whole match."""
    cdef int count = 1 if m.capture_count == 0 and whole else m.capture_count, i
    if not lua.checkstack(m.state, count + 2):
        lua.raise_(m.state, b"stack overflow (too many captures)")
    for i in range(count):
        push_capture(m, i, s, e)
    return count


cdef void begin_match(
        State* L, MatchState* m, const char* text, size_t size, const char* pattern, size_t pattern_size) noexcept nogil:
    m.state = L
    m.interpreter = interpreter_of(L)
    m.begin = text
    m.end = text + size
    m.pattern_end = pattern + pattern_size
    m.depth = m.capture_count = 0


cdef const char* string_argument(State* L, int at, size_t* size) noexcept nogil:
    cdef int type = lua.type(L, at)
    if type != LUA_STRING and type != LUA_NUMBER:
        lua.type_error(L, at, b"string")
    return lua.tolstring(L, at, size)


cdef double optional_number_at(State* L, int at, double otherwise) noexcept nogil:
    if lua.gettop(L) < at or lua.type(L, at) == LUA_NIL:
        return otherwise
    if lua.type(L, at) != LUA_NUMBER and lua.type(L, at) != LUA_STRING:
        lua.type_error(L, at, b"number")
    return lua.tonumber(L, at)


# ------------------------------------------------------------------------------------------------------ find and match

cdef bint is_literal_pattern(const char* pattern, size_t size) noexcept nogil:
    cdef size_t i
    cdef const char* specials = b"^$*+?.([%-"
    for i in range(size):
        if memchr(specials, pattern[i], strlen(specials)) != NULL:
            return False
    return True


cdef const char* find_plain(const char* text, size_t size, const char* word, size_t word_size) noexcept nogil:
    return <const char*>memmem(text, size, word, word_size)


cdef int find_or_match(State* L, bint finds) noexcept nogil:
    cdef size_t size, pattern_size
    cdef const char* text = string_argument(L, 1, &size)
    cdef const char* p = string_argument(L, 2, &pattern_size)
    cdef const char* s
    cdef const char* e
    cdef double first = optional_number_at(L, 3, 1)
    cdef bint anchored
    cdef MatchState m
    if first < 0:
        first += <double>size + 1
    first = max(1.0, min(first, <double>size + 1))
    s = text + <size_t>first - 1
    if finds and ((lua.gettop(L) >= 4 and lua.toboolean(L, 4)) or is_literal_pattern(p, pattern_size)):
        s = find_plain(s, text + size - s, p, pattern_size)
        if s != NULL:
            lua.pushnumber(L, <double>(s - text + 1))
            lua.pushnumber(L, <double>(s - text + pattern_size))
            return 2
        lua.pushnil(L)
        return 1
    begin_match(L, &m, text, size, p, pattern_size)
    anchored = pattern_size != 0 and p[0] == c"^"
    p += anchored
    while True:
        m.capture_count = 0
        e = match_rest(&m, s, p)
        if e != NULL:
            if not finds:
                return push_captures(&m, s, e, True)
            lua.pushnumber(L, <double>(s - text + 1))
            lua.pushnumber(L, <double>(e - text))
            return push_captures(&m, s, e, False) + 2
        if anchored or s == m.end:
            lua.pushnil(L)
            return 1
        s += 1


cdef int find(State* L) noexcept nogil:
    return find_or_match(L, True)


cdef int match(State* L) noexcept nogil:
    return find_or_match(L, False)


cdef int next_match(State* L) noexcept nogil:
    """The iterator that gmatch returns. Its upvalues are the text, the pattern and the next position."""
    cdef size_t size, pattern_size
    cdef const char* text = lua.tolstring(L, LUA_UPVALUES - 1, &size)
    cdef const char* p = lua.tolstring(L, LUA_UPVALUES - 2, &pattern_size)
    cdef const char* s = text + <size_t>lua.tonumber(L, LUA_UPVALUES - 3)
    cdef const char* e
    cdef MatchState m
    begin_match(L, &m, text, size, p, pattern_size)
    while s <= m.end:
        m.capture_count = 0
        e = match_rest(&m, s, p)
        if e != NULL:
            lua.pushnumber(L, <double>(e - text + (e == s)))     # after an empty match, continue one byte later
            lua.replace(L, LUA_UPVALUES - 3)
            return push_captures(&m, s, e, True)
        s += 1
    return 0


cdef int gmatch(State* L) noexcept nogil:
    string_argument(L, 1, NULL)
    string_argument(L, 2, NULL)
    lua.settop(L, 2)
    lua.pushnumber(L, 0)
    lua.pushcclosure(L, next_match, 3)
    return 1


# ----------------------------------------------------------------------------------------------------------------- gsub

cdef void append_gsub_output(MatchState* m, const char* bytes, size_t size) noexcept nogil:
    """Append to gsub's result, which is kept in parts: see `flush_part`."""
    if m.interpreter.text.size + size > MAX_GSUB_BYTES or not m.interpreter.text.append(bytes, size):
        lua.raise_(m.state, b"not enough memory")


cdef void expand_replacement(MatchState* m, const char* s, const char* e) noexcept nogil:
    """Expand the replacement string: `%1` is a capture, and `%0` the whole match."""
    cdef size_t size, i = 0, part
    cdef const char* text = lua.tolstring(m.state, 3, &size)
    cdef const char* bytes
    while i < size:
        if text[i] != c"%":
            append_gsub_output(m, text + i, 1)
        else:
            i += 1
            if i == size or not c"0" <= text[i] <= c"9":
                append_gsub_output(m, text + i, 1)  # a trailing `%` copies the terminating zero
            elif text[i] == c"0":
                append_gsub_output(m, s, e - s)
            else:
                push_capture(m, text[i] - c"1", s, e)
                bytes = lua.tolstring(m.state, -1, &part)
                append_gsub_output(m, bytes, part)
                pop(m.state, 1)
        i += 1


cdef bint push_replacement(MatchState* m, int type, const char* s, const char* e) noexcept nogil:
    """Push the replacement from a function or a table. Returns False if there is none; the match is kept."""
    cdef State* L = m.state
    if type == LUA_FUNCTION:
        lua.pushvalue(L, 3)
        lua.call(L, push_captures(m, s, e, True), 1)
    else:
        push_capture(m, 0, s, e)
        lua.gettable(L, 3)
    if not lua.toboolean(L, -1):
        pop(L, 1)
        return False
    if lua.type(L, -1) != LUA_STRING and lua.type(L, -1) != LUA_NUMBER:
        lua.raise_(L, b"invalid replacement value (a %s)", lua.type_name(L, lua.type(L, -1)))
    return True


cdef int gsub(State* L) noexcept nogil:
    cdef size_t size, pattern_size, part
    cdef const char* text = string_argument(L, 1, &size)
    cdef const char* p = string_argument(L, 2, &pattern_size)
    cdef const char* s = text
    cdef const char* e
    cdef const char* bytes
    cdef int type = lua.type(L, 3), parts = 0
    cdef double most = optional_number_at(L, 4, <double>size + 1)
    cdef int64_t count = 0
    cdef bint anchored
    cdef MatchState m
    if type != LUA_NUMBER and type != LUA_STRING and type != LUA_TABLE and type != LUA_FUNCTION:
        lua.type_error(L, 3, b"string/function/table")
    check_callback_depth(L, interpreter_of(L))
    lua.settop(L, 3)
    lua.createtable(L, 0, 0)    # collects the result's parts, since the replacement function may reuse the scratch buffer
    begin_match(L, &m, text, size, p, pattern_size)
    m.interpreter.text.clear()
    anchored = pattern_size != 0 and p[0] == c"^"
    p += anchored
    while count < most:
        m.capture_count = 0
        e = match_rest(&m, s, p)
        if e != NULL:
            count += 1
            if type == LUA_STRING or type == LUA_NUMBER:
                expand_replacement(&m, s, e)
            else:
                parts = flush_part(&m, parts)
                if push_replacement(&m, type, s, e):
                    bytes = lua.tolstring(L, -1, &part)
                    m.interpreter.text.clear()
                    append_gsub_output(&m, bytes, part)
                    pop(L, 1)
                else:
                    m.interpreter.text.clear()
                    append_gsub_output(&m, s, e - s)
        if e != NULL and e > s:
            s = e
        elif s < m.end:
            append_gsub_output(&m, s, 1)
            s += 1
        else:
            break
        if anchored:
            break
    append_gsub_output(&m, s, m.end - s)
    if parts == 0:
        lua.pushlstring(L, m.interpreter.text.data, m.interpreter.text.size)
    else:
        join_parts(&m, flush_part(&m, parts))
    if type == LUA_FUNCTION or type == LUA_TABLE:
        pause_outside_callbacks(L, m.interpreter)
    lua.pushnumber(L, <double>count)
    return 2


cdef int flush_part(MatchState* m, int parts) noexcept nogil:
    """Move the scratch buffer's contents into the table at stack index 4. Returns the new number of parts."""
    if m.interpreter.text.size == 0:
        return parts
    lua.pushlstring(m.state, m.interpreter.text.data, m.interpreter.text.size)
    lua.rawseti(m.state, 4, parts + 1)
    m.interpreter.text.clear()
    return parts + 1


cdef void join_parts(MatchState* m, int parts) noexcept nogil:
    cdef const char* bytes
    cdef size_t size
    cdef int i
    for i in range(parts):
        lua.rawgeti(m.state, 4, i + 1)
        bytes = lua.tolstring(m.state, -1, &size)
        append_gsub_output(m, bytes, size)
        pop(m.state, 1)
    lua.pushlstring(m.state, m.interpreter.text.data, m.interpreter.text.size)


cdef void put_pattern_functions(State* L) noexcept nogil:
    """Adds the functions to the `string` table, which is on top of the stack."""
    put_function(L, b"find", find)
    put_function(L, b"match", match)
    put_function(L, b"gmatch", gmatch)
    put_function(L, b"gfind", gmatch)
    put_function(L, b"gsub", gsub)
