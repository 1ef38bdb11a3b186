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
    MAX_CALL_ALIASES = 8
    MAX_BLOCK_DEPTH = 200      # maximum nesting of blocks and brackets, as in Lua itself

cdef struct ScriptToken:
    # A token; empty at the end of the text. A string literal is one token.
    const char* at
    size_t size

cdef struct ReturnStatement:
    const char* at              # the start of the returned expression
    uint32_t level
    bint has_multiple_values    # the statement returns several values


cdef inline bint is_name_character(char c_) noexcept nogil:
    return c"a" <= c_ <= c"z" or c"A" <= c_ <= c"Z" or c"0" <= c_ <= c"9" or c_ == c"_"


cdef const char* skip_long_bracket(const char* at, const char* end) noexcept nogil:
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


cdef const char* skip_space(const char* at, const char* end) noexcept nogil:
    """The position after white space and comments."""
    cdef const char* behind
    while at < end:
        if at[0] <= c" " and at[0] >= 0:
            at += 1
        elif at[0] == c"-" and at + 1 < end and at[1] == c"-":
            behind = skip_long_bracket(at + 2, end) if at + 2 < end else NULL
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
    t.at = at = skip_space(at, end)
    t.size = 0
    if at >= end:
        return t
    behind = at + 1
    if is_name_character(at[0]):
        while behind < end and is_name_character(behind[0]):
            behind += 1
    elif at[0] == c'"' or at[0] == c"'":
        while behind < end and behind[0] != at[0]:
            behind += 2 if behind[0] == c"\\" else 1
        behind += 1
    elif at[0] == c"[" and skip_long_bracket(at, end) != NULL:
        behind = skip_long_bracket(at, end)
    t.size = min(behind, end) - at
    return t


cdef inline ScriptToken token_after(ScriptToken t, const char* end) noexcept nogil:
    return token_at(t.at + t.size, end)


cdef inline bint token_is(ScriptToken t, const char* word) noexcept nogil:
    return t.size == strlen(word) and memcmp(t.at, word, t.size) == 0


cdef inline bint tokens_equal(ScriptToken a, ScriptToken b) noexcept nogil:
    return a.size == b.size and memcmp(a.at, b.at, a.size) == 0


cdef uint32_t find_call_aliases(const char* at, const char* end, ScriptToken* names) noexcept nogil:
    """Find the aliases declared as `local name = redis.call` (or `pcall`), and return their number.

    An alias that is used for anything but a call gets the size 0.
    """
    cdef ScriptToken t = token_at(at, end), name, next_
    cdef uint32_t count = 0, i
    while t.size:
        if token_is(t, b"local") and count < MAX_CALL_ALIASES:
            name = token_after(t, end)
            next_ = token_after(name, end)
            if token_is(next_, b"="):
                next_ = token_after(next_, end)
                if token_is(next_, b"redis") and token_is(token_after(next_, end), b"."):
                    next_ = token_after(token_after(next_, end), end)
                    if (token_is(next_, b"call") or token_is(next_, b"pcall")) and not token_is(token_after(next_, end), b"("):
                        names[count] = name
                        count += 1
        t = token_after(t, end)
    t = token_at(at, end)
    while t.size:
        next_ = token_after(t, end)
        for i in range(count):
            if t.at != names[i].at and tokens_equal(t, names[i]) and not token_is(next_, b"("):
                names[i].size = 0
        t = next_
    return count


cdef bint is_single_value_call(ScriptToken name, const char* end, const ScriptToken* names, uint32_t count) noexcept nogil:
    """Whether `name` starts a call of a function that is known to return one value."""
    cdef ScriptToken next_ = token_after(name, end)
    cdef uint32_t i
    if token_is(name, b"redis") or token_is(name, b"cjson"):
        return token_is(next_, b".") and token_is(token_after(token_after(next_, end), end), b"(")
    if not token_is(next_, b"("):
        return False
    if token_is(name, b"error"):
        return True
    for i in range(count):
        if names[i].size and tokens_equal(name, names[i]):
            return True
    return False


cdef bint is_statement_end(ScriptToken t) noexcept nogil:
    return (
        t.size == 0 or token_is(t, b"end") or token_is(t, b"else") or token_is(t, b"elseif") or token_is(t, b"until")
        or token_is(t, b";"))


cdef int nesting_change(ScriptToken t, bint* is_function) noexcept nogil:
    """Return 1 if the token opens a block or bracket, -1 if it closes one, and otherwise 0."""
    is_function[0] = token_is(t, b"function")
    if (is_function[0] or token_is(t, b"(") or token_is(t, b"{") or token_is(t, b"[") or token_is(t, b"do")
            or token_is(t, b"if") or token_is(t, b"repeat")):
        return 1
    return (
        -1 if token_is(t, b")") or token_is(t, b"}") or token_is(t, b"]") or token_is(t, b"end") or token_is(t, b"until")
        else 0)


cdef uint32_t mark_parentheses(const char* begin, const char* end, char* marks) noexcept nogil:
    """Mark the bytes before which a parenthesis goes. Returns the number of pairs."""
    cdef ScriptToken names[MAX_CALL_ALIASES]
    cdef ReturnStatement returns[MAX_BLOCK_DEPTH]  # the return statements that are still open
    cdef bint functions[MAX_BLOCK_DEPTH]           # which levels are functions
    cdef uint32_t count = find_call_aliases(begin, end, names), open_ = 0, pairs = 0, level = 0, inside = 0
    cdef const char* behind = begin             # the end of the last token
    cdef bint is_function
    cdef int step
    cdef ScriptToken t = token_at(begin, end), next_
    while True:
        if open_ and returns[open_ - 1].level == level:
            if is_statement_end(t):
                open_ -= 1
                if not returns[open_].has_multiple_values:
                    marks[returns[open_].at - begin] = c"("
                    marks[behind - begin] = c")"
                    pairs += 1
            elif token_is(t, b","):
                returns[open_ - 1].has_multiple_values = True
        if t.size == 0:
            return pairs
        step = nesting_change(t, &is_function)
        if step > 0:
            if level == MAX_BLOCK_DEPTH:
                return 0
            functions[level] = is_function
            inside += is_function
            level += 1
        elif step < 0 and level:
            level -= 1
            inside -= functions[level]
        next_ = token_after(t, end)
        if (token_is(t, b"return") and not is_statement_end(next_)
                and (inside == 0 or is_single_value_call(next_, end, names, count))):
            if open_ == MAX_BLOCK_DEPTH:
                return 0
            returns[open_].at = next_.at
            returns[open_].level = level
            returns[open_].has_multiple_values = False
            open_ += 1
        behind = t.at + t.size
        t = next_


cdef bint parenthesise_tail_calls(Key text, Vec[char]* out) noexcept nogil:
    """Writes the rewritten script to `out`, with the same line numbers. Returns False, and leaves `out` undefined, if
    nothing needs parentheses or memory runs out.
    """
    cdef char* marks = <char*>calloc(text.size + 2, 1)
    cdef uint32_t i, pairs = 0
    if marks != NULL:
        pairs = mark_parentheses(text.bytes, text.bytes + text.size, marks)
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
