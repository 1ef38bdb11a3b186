"""Puts parentheses around tail calls in a script, so that errors keep their line numbers.

Parentheses truncate a call's results to one value. That is harmless at the top level, because only a script's first result is
used. Inside functions, parentheses are added only to calls that return one value: functions of `redis` and `cjson`, `error`,
and local aliases of `redis.call` that the script only ever calls. The script must already be known to compile.

Unlike Lua 5.1, LuaJIT forgets the line of a tail call (`return redis.call(...)`). In parentheses, it is an ordinary call.
"""

from libc.stdint cimport uint32_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, strlen

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum:
    MAX_NAMES = 8
    MAX_LEVELS = 200           # maximum nesting of blocks and brackets, as in Lua itself

cdef struct ScriptToken:
    # A token; empty at the end of the text. A string literal is one token.
    const char* at
    size_t size

cdef struct Return:
    const char* at              # the start of the returned expression
    uint32_t level
    bint several                # the statement returns several values


cdef inline bint is_letter(char c_) noexcept nogil:
    return c"a" <= c_ <= c"z" or c"A" <= c_ <= c"Z" or c"0" <= c_ <= c"9" or c_ == c"_"


cdef const char* behind_long(const char* at, const char* end) noexcept nogil:
    """The position after a long bracket such as `[[` or `[==[`; null if none begins here."""
    cdef size_t level = 0, closing
    cdef const char* begin = at
    at += 1
    while at < end and at[0] == c"=":
        at += 1
        level += 1
    if at >= end or at[0] != c"[" or begin[0] != c"[":
        return NULL
    while at < end:
        if at[0] == c"]":
            closing = 0
            at += 1
            while at < end and at[0] == c"=":
                at += 1
                closing += 1
            if at < end and at[0] == c"]" and closing == level:
                return at + 1
        else:
            at += 1
    return end


cdef const char* behind_space(const char* at, const char* end) noexcept nogil:
    """The position after white space and comments."""
    cdef const char* behind
    while at < end:
        if at[0] <= c" " and at[0] >= 0:
            at += 1
        elif at[0] == c"-" and at + 1 < end and at[1] == c"-":
            behind = behind_long(at + 2, end) if at + 2 < end else NULL
            if behind == NULL:
                behind = at
                while behind < end and behind[0] != c"\n":
                    behind += 1
            at = behind
        else:
            break
    return at


cdef ScriptToken token_at(const char* at, const char* end) noexcept nogil:
    cdef ScriptToken t
    cdef const char* behind
    t.at = at = behind_space(at, end)
    t.size = 0
    if at >= end:
        return t
    behind = at + 1
    if is_letter(at[0]):
        while behind < end and is_letter(behind[0]):
            behind += 1
    elif at[0] == c'"' or at[0] == c"'":
        while behind < end and behind[0] != at[0]:
            behind += 2 if behind[0] == c"\\" else 1
        behind += 1
    elif at[0] == c"[" and behind_long(at, end) != NULL:
        behind = behind_long(at, end)
    t.size = min(behind, end) - at
    return t


cdef inline ScriptToken token_behind(ScriptToken t, const char* end) noexcept nogil:
    return token_at(t.at + t.size, end)


cdef inline bint is_(ScriptToken t, const char* word) noexcept nogil:
    return t.size == strlen(word) and memcmp(t.at, word, t.size) == 0


cdef inline bint same(ScriptToken a, ScriptToken b) noexcept nogil:
    return a.size == b.size and memcmp(a.at, b.at, a.size) == 0


cdef uint32_t find_names(const char* at, const char* end, ScriptToken* names) noexcept nogil:
    """Find the aliases declared as `local name = redis.call` (or `pcall`), and return their number.

    An alias that is used for anything but a call gets the size 0.
    """
    cdef ScriptToken t = token_at(at, end), name, next_
    cdef uint32_t count = 0, i
    while t.size:
        if is_(t, b"local") and count < MAX_NAMES:
            name = token_behind(t, end)
            next_ = token_behind(name, end)
            if is_(next_, b"="):
                next_ = token_behind(next_, end)
                if is_(next_, b"redis") and is_(token_behind(next_, end), b"."):
                    next_ = token_behind(token_behind(next_, end), end)
                    if (is_(next_, b"call") or is_(next_, b"pcall")) and not is_(token_behind(next_, end), b"("):
                        names[count] = name
                        count += 1
        t = token_behind(t, end)
    t = token_at(at, end)
    while t.size:
        next_ = token_behind(t, end)
        for i in range(count):
            if t.at != names[i].at and same(t, names[i]) and not is_(next_, b"("):
                names[i].size = 0
        t = next_
    return count


cdef bint returns_one(ScriptToken name, const char* end, const ScriptToken* names, uint32_t count) noexcept nogil:
    """Whether `name` starts a call of a function that is known to return one value."""
    cdef ScriptToken next_ = token_behind(name, end)
    cdef uint32_t i
    if is_(name, b"redis") or is_(name, b"cjson"):
        return is_(next_, b".") and is_(token_behind(token_behind(next_, end), end), b"(")
    if not is_(next_, b"("):
        return False
    if is_(name, b"error"):
        return True
    for i in range(count):
        if names[i].size and same(name, names[i]):
            return True
    return False


cdef bint ends_statement(ScriptToken t) noexcept nogil:
    return t.size == 0 or is_(t, b"end") or is_(t, b"else") or is_(t, b"elseif") or is_(t, b"until") or is_(t, b";")


cdef int step_of(ScriptToken t, bint* is_function) noexcept nogil:
    """Return 1 if the token opens a block or bracket, -1 if it closes one, and otherwise 0."""
    is_function[0] = is_(t, b"function")
    if is_function[0] or is_(t, b"(") or is_(t, b"{") or is_(t, b"[") or is_(t, b"do") or is_(t, b"if") or is_(t, b"repeat"):
        return 1
    return -1 if is_(t, b")") or is_(t, b"}") or is_(t, b"]") or is_(t, b"end") or is_(t, b"until") else 0


cdef uint32_t mark(const char* begin, const char* end, char* marks) noexcept nogil:
    """Mark the bytes before which a parenthesis goes. Returns the number of pairs."""
    cdef ScriptToken names[MAX_NAMES]
    cdef Return returns[MAX_LEVELS]            # the return statements that are still open
    cdef bint functions[MAX_LEVELS]            # which levels are functions
    cdef uint32_t count = find_names(begin, end, names), open_ = 0, pairs = 0, level = 0, inside = 0
    cdef const char* behind = begin             # the end of the last token
    cdef bint is_function
    cdef int step
    cdef ScriptToken t = token_at(begin, end), next_
    while True:
        if open_ and returns[open_ - 1].level == level:
            if ends_statement(t):
                open_ -= 1
                if not returns[open_].several:
                    marks[returns[open_].at - begin] = c"("
                    marks[behind - begin] = c")"
                    pairs += 1
            elif is_(t, b","):
                returns[open_ - 1].several = True
        if t.size == 0:
            return pairs
        step = step_of(t, &is_function)
        if step > 0:
            if level == MAX_LEVELS:
                return 0
            functions[level] = is_function
            inside += is_function
            level += 1
        elif step < 0 and level:
            level -= 1
            inside -= functions[level]
        next_ = token_behind(t, end)
        if is_(t, b"return") and not ends_statement(next_) and (inside == 0 or returns_one(next_, end, names, count)):
            if open_ == MAX_LEVELS:
                return 0
            returns[open_].at = next_.at
            returns[open_].level = level
            returns[open_].several = False
            open_ += 1
        behind = t.at + t.size
        t = next_


cdef bint keep_returns(Key text, Vec[char]* out) noexcept nogil:
    """Writes the rewritten script to `out`, with the same line numbers. Returns False, and leaves `out` undefined, if
    nothing needs parentheses or memory runs out.
    """
    cdef char* marks = <char*>calloc(text.size + 2, 1)
    cdef uint32_t i, pairs = 0
    if marks != NULL:
        pairs = mark(text.bytes, text.bytes + text.size, marks)
    out.clear()
    if pairs == 0 or not out.reserve(text.size + 2 * <size_t>pairs):
        free(marks)
        return False
    for i in range(text.size + 1):
        if marks[i]:
            out.put_byte(marks[i])
        if i < text.size:
            out.put_byte(text.bytes[i])
    free(marks)
    return not out.failed
