"""Implements the `cjson` library for Lua scripts. It writes and reads JSON as lua-cjson 2.1 does.

Output is built in the interpreter's scratch buffer, up to MAX_JSON_BYTES bytes. Both encoding and decoding limit the depth of
nesting. A table is encoded as an array if all its keys are positive integers and it is not too sparse. Unlike lua-cjson,
this writes the fields of an object in sorted order.
"""

from libc.math cimport floor, isinf, isnan
from libc.stdint cimport int32_t, int64_t, uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport strcmp, strlen

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport format_redis_integer

cdef enum:
    MAX_JSON_BYTES = 64 << 20  # bytes of JSON
    MAX_SETTING_VALUE = 1_000_000
    DEFAULT_DEPTH = 1000
    DEFAULT_PRECISION = 14


cdef void reset_json(Interpreter* i) noexcept nogil:
    """Restores the default settings after a script changed them."""
    i.json_changed = False
    i.json_encode_depth = i.json_decode_depth = DEFAULT_DEPTH
    i.json_precision = DEFAULT_PRECISION
    i.json_sparse_convert = False
    i.json_sparse_ratio = 2
    i.json_sparse_safe = 10
    i.json_encode_invalid = 0
    i.json_decode_invalid = True


# ------------------------------------------------------------------------------------------------------------ writing

cdef void put_json(State* L, Interpreter* i, const char* bytes, size_t size) noexcept nogil:
    if i.text.size + size > MAX_JSON_BYTES or not i.text.append(bytes, size):
        lua.raise_(L, b"not enough memory")


cdef inline void put_json_literal(State* L, Interpreter* i, const char* literal) noexcept nogil:
    put_json(L, i, literal, strlen(literal))


cdef void raise_cannot_serialise(State* L, const char* what, const char* why) noexcept nogil:
    lua.raise_(L, b"Cannot serialise %s: %s", what, why)


cdef const char* type_name(int type) noexcept nogil:
    if type == LUA_POINTER:
        return b"userdata"
    if type == LUA_BOOLEAN:
        return b"boolean"
    if type == LUA_TABLE:
        return b"table"
    if type == LUA_FUNCTION:
        return b"function"
    return b"thread"


cdef void put_string(State* L, Interpreter* i) noexcept nogil:
    """Encode the string on top of the stack."""
    cdef size_t size, at, clean = 0
    cdef const char* text = lua.tolstring(L, -1, &size)
    cdef char escape[8]
    cdef unsigned char letter
    cdef char short_
    put_json_literal(L, i, b'"')
    for at in range(size):
        letter = <unsigned char>text[at]
        if letter >= 32 and letter != c'"' and letter != c"\\" and letter != c"/" and letter != 127:
            continue
        put_json(L, i, text + clean, at - clean)
        clean = at + 1
        short_ = c"b" if letter == 8 else c"t" if letter == 9 else c"n" if letter == 10 else c"f" if letter == 12 else (
            c"r" if letter == 13 else <char>letter if letter >= 32 and letter != 127 else 0)
        if short_:
            escape[0] = c"\\"
            escape[1] = short_
            put_json(L, i, escape, 2)
        else:
            snprintf(escape, sizeof(escape), b"\\u%04x", <int>letter)
            put_json(L, i, escape, 6)
    put_json(L, i, text + clean, size - clean)
    put_json_literal(L, i, b'"')


cdef void put_json_number(State* L, Interpreter* i, int at) noexcept nogil:
    cdef double value = lua.tonumber(L, at)
    cdef char text[64]
    if isinf(value) or isnan(value):
        if i.json_encode_invalid == 0:
            raise_cannot_serialise(L, b"number", b"must not be NaN or Inf")
        if i.json_encode_invalid == 2:
            put_json_literal(L, i, b"null")
            return
        snprintf(text, sizeof(text), b"%s", b"nan" if isnan(value) else b"inf" if value > 0 else b"-inf")
    elif -1e14 < value < 1e14 and <double><int64_t>value == value and i.json_precision == DEFAULT_PRECISION and value != 0:
        put_json(L, i, text, format_redis_integer(<int64_t>value, text))  # the same text, but faster
        return
    else:
        snprintf(text, sizeof(text), b"%.*g", i.json_precision, value)
    put_json(L, i, text, strlen(text))


cdef int array_length(State* L, Interpreter* i) noexcept nogil:
    """Return the array length of the table on top of the stack, or -1 if it must be encoded as an object."""
    cdef double key, most = 0
    cdef int count = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        key = lua.tonumber(L, -2) if lua.type(L, -2) == LUA_NUMBER else 0
        if key < 1 or floor(key) != key:
            pop(L, 2)
            return -1
        most = max(most, key)
        count += 1
        pop(L, 1)
    if i.json_sparse_ratio > 0 and most > <double>count * i.json_sparse_ratio and most > i.json_sparse_safe:
        if not i.json_sparse_convert:
            raise_cannot_serialise(L, b"table", b"excessively sparse array")
        return -1
    return <int>most


cdef void put_array(State* L, Interpreter* i, int depth, int count) noexcept nogil:
    cdef int at
    put_json_literal(L, i, b"[")
    for at in range(count):
        if at:
            put_json_literal(L, i, b",")
        lua.rawgeti(L, -1, at + 1)
        put_json_value(L, i, depth)
        pop(L, 1)
    put_json_literal(L, i, b"]")


cdef void put_object(State* L, Interpreter* i, int depth) noexcept nogil:
    cdef size_t first = i.fields.size, offset
    cdef int type
    put_json_literal(L, i, b"{")
    lua.pushnil(L)
    while lua.next(L, -2):
        offset = i.text.size
        type = lua.type(L, -2)
        if type == LUA_NUMBER:
            put_json_literal(L, i, b'"')
            put_json_number(L, i, -2)
            put_json_literal(L, i, b'":')
        elif type == LUA_STRING:
            lua.pushvalue(L, -2)
            put_string(L, i)
            pop(L, 1)
            put_json_literal(L, i, b":")
        else:
            raise_cannot_serialise(L, type_name(type), b"table key must be a number or string")
        put_json_value(L, i, depth)
        pop(L, 1)
        put_json_literal(L, i, b",")
        add_field(L, i, offset)
    if i.fields.size != first:
        sort_fields(L, i, first)
        i.text.size -= 1        # the comma after the last field
    put_json_literal(L, i, b"}")


cdef void put_json_value(State* L, Interpreter* i, int depth) noexcept nogil:
    """Encode the value on top of the stack, without popping it."""
    cdef int type = lua.type(L, -1), count
    count_work(L, i, 1)
    if type == LUA_STRING:
        put_string(L, i)
    elif type == LUA_NUMBER:
        put_json_number(L, i, -1)
    elif type == LUA_BOOLEAN:
        if lua.toboolean(L, -1):
            put_json_literal(L, i, b"true")
        else:
            put_json_literal(L, i, b"false")
    elif type == LUA_TABLE:
        depth += 1
        if depth > i.json_encode_depth or not lua.checkstack(L, 4):
            lua.raise_(L, b"Cannot serialise, excessive nesting (%d)", depth)
        count = array_length(L, i)
        if count > 0:
            put_array(L, i, depth, count)
        else:
            put_object(L, i, depth)
    elif type == LUA_NIL or (type == LUA_POINTER and lua.topointer(L, -1) == NULL):
        put_json_literal(L, i, b"null")
    else:
        raise_cannot_serialise(L, type_name(type), b"type not supported")


cdef int json_encode(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    if lua.gettop(L) != 1:
        return lua.argument_error(L, 1, b"expected 1 argument")
    i.text.clear()
    i.fields.clear()
    put_json_value(L, i, 0)
    count_coded_bytes(i, i.text.size)
    lua.pushlstring(L, i.text.data, i.text.size)
    if i.text.capacity > 1 << 20:
        i.text.release()
    return 1


# ------------------------------------------------------------------------------------------------------------ reading

cdef enum JsonToken:
    TOKEN_OBJECT, TOKEN_OBJECT_END, TOKEN_ARRAY, TOKEN_ARRAY_END, TOKEN_STRING, TOKEN_NUMBER, TOKEN_BOOLEAN, TOKEN_NULL
    TOKEN_COLON, TOKEN_COMMA, TOKEN_END, TOKEN_ERROR

cdef const char* token_names[12]
token_names[:] = [
    b"T_OBJ_BEGIN", b"T_OBJ_END", b"T_ARR_BEGIN", b"T_ARR_END", b"T_STRING", b"T_NUMBER", b"T_BOOLEAN", b"T_NULL", b"T_COLON",
    b"T_COMMA", b"T_END", b"T_ERROR"]

cdef struct JsonParser:
    Interpreter* interpreter
    const char* begin
    const char* at
    const char* end             # points at a zero byte
    JsonToken token
    const char* token_at
    const char* error           # the error message, if the token is TOKEN_ERROR
    double number
    bint value
    int depth


cdef void raise_unexpected_token(State* L, JsonParser* p, const char* wanted) noexcept nogil:
    cdef const char* found = p.error if p.token == TOKEN_ERROR else token_names[<int>p.token]
    lua.raise_(L, b"Expected %s but found %s at character %d", wanted, found, <int>(p.token_at - p.begin) + 1)


cdef void set_parse_error(JsonParser* p, const char* why) noexcept nogil:
    p.token = TOKEN_ERROR
    p.error = why


cdef int parse_hex4(const char* text) noexcept nogil:
    """Parse four hex digits; -1 if they are invalid."""
    cdef int value = 0, i, digit
    for i in range(4):
        digit = text[i]
        if c"0" <= digit <= c"9":
            digit -= c"0"
        elif c"a" <= (digit | 32) <= c"f":
            digit = (digit | 32) - c"a" + 10
        else:
            return -1
        value = value * 16 + digit
    return value


cdef uint32_t put_utf8(char* into, uint32_t code) noexcept nogil:
    """Encode a code point as UTF-8. Returns the number of bytes."""
    if code < 0x80:
        into[0] = <char>code
        return 1
    if code < 0x800:
        into[0] = <char>(0xC0 | code >> 6)
        into[1] = <char>(0x80 | (code & 0x3F))
        return 2
    if code < 0x10000:
        into[0] = <char>(0xE0 | code >> 12)
        into[1] = <char>(0x80 | (code >> 6 & 0x3F))
        into[2] = <char>(0x80 | (code & 0x3F))
        return 3
    into[0] = <char>(0xF0 | code >> 18)
    into[1] = <char>(0x80 | (code >> 12 & 0x3F))
    into[2] = <char>(0x80 | (code >> 6 & 0x3F))
    into[3] = <char>(0x80 | (code & 0x3F))
    return 4


cdef bint read_unicode_escape(JsonParser* p, char* into, uint32_t* size) noexcept nogil:
    """Parse the digits after a backslash and a u. A surrogate pair is one character."""
    cdef int code = parse_hex4(p.at), other
    if code < 0:
        return False
    p.at += 4
    if (code & 0xF800) == 0xD800:
        if code & 0x400 or p.at[0] != c"\\" or p.at[1] != c"u":
            return False
        other = parse_hex4(p.at + 2)
        if other < 0 or (other & 0xFC00) != 0xDC00:
            return False
        p.at += 6
        code = 0x10000 + ((code & 0x3FF) << 10 | (other & 0x3FF))
    size[0] = put_utf8(into, <uint32_t>code)
    return True


cdef void read_string(JsonParser* p) noexcept nogil:
    """Decode a JSON string into the scratch buffer, whose capacity `json_decode` has reserved."""
    cdef Vec[char]* out = &p.interpreter.text
    cdef char encoded[4]
    cdef const char* plain
    cdef const char* escape
    cdef uint32_t size
    cdef char letter
    out.size = 0
    p.token = TOKEN_STRING
    p.at += 1
    while p.at[0] != c'"':
        letter = p.at[0]
        if letter == 0 and p.at == p.end:
            p.token_at = p.at
            set_parse_error(p, b"unexpected end of string")
            return
        if letter != c"\\":
            plain = p.at
            p.at += 1
            while p.at[0] != c'"' and p.at[0] != c"\\" and p.at[0] != 0:
                p.at += 1
            out.put(plain, p.at - plain)
            continue
        letter = p.at[1]
        if letter == c"u":
            escape = p.at
            p.at += 2
            if not read_unicode_escape(p, encoded, &size):
                p.token_at = escape
                set_parse_error(p, b"invalid unicode escape code")
                return
            out.put(encoded, size)
            continue
        if letter == c'"' or letter == c"\\" or letter == c"/":
            out.put_byte(letter)
        elif letter == c"b":
            out.put_byte(8)
        elif letter == c"t":
            out.put_byte(9)
        elif letter == c"n":
            out.put_byte(10)
        elif letter == c"f":
            out.put_byte(12)
        elif letter == c"r":
            out.put_byte(13)
        else:
            p.token_at = p.at
            set_parse_error(p, b"invalid escape code")
            return
        p.at += 2
    p.at += 1
    if out.failed:
        set_parse_error(p, b"not enough memory")


cdef bint is_non_json_number(const char* at) noexcept nogil:
    """Whether a number starts here that strtod accepts but JSON forbids: +1, inf, nan, hexadecimal, leading zeros."""
    if at[0] == c"+":
        return True
    if at[0] == c"-":
        at += 1
    if at[0] == c"0":
        return (at[1] | 32) == c"x" or c"0" <= at[1] <= c"9"
    if c"1" <= at[0] <= c"9":
        return False
    return ((at[0] | 32) == c"i" and (at[1] | 32) == c"n" and (at[2] | 32) == c"f") or (
        (at[0] | 32) == c"n" and (at[1] | 32) == c"a" and (at[2] | 32) == c"n")


cdef void read_number(JsonParser* p) noexcept nogil:
    cdef char* end
    cdef const char* at = p.at
    cdef int64_t whole = 0
    p.token = TOKEN_NUMBER
    while c"0" <= at[0] <= c"9" and at - p.at < 15:
        whole = whole * 10 + (at[0] - c"0")
        at += 1
    if at != p.at and (at[0] == c"," or at[0] == c"]" or at[0] == c"}"):       # most numbers are plain integers
        p.number = <double>whole
        p.at = at
        return
    p.number = strtod(p.at, &end)
    if end == p.at:
        set_parse_error(p, b"invalid number")
    else:
        p.at = end


cdef void read_token(JsonParser* p) noexcept nogil:
    cdef char letter
    while p.at[0] == c" " or p.at[0] == c"\t" or p.at[0] == c"\n" or p.at[0] == c"\r":
        p.at += 1
    p.token_at = p.at
    letter = p.at[0]
    if letter == c'"':
        read_string(p)
    elif letter == c"-" or c"0" <= letter <= c"9":
        if not p.interpreter.json_decode_invalid and is_non_json_number(p.at):
            set_parse_error(p, b"invalid number")
        else:
            read_number(p)
    elif letter == 0:           # a zero byte inside the text also ends it, as in Redis
        p.token = TOKEN_END
    elif starts_with_word(p.at, b"true") or starts_with_word(p.at, b"false"):
        p.token = TOKEN_BOOLEAN
        p.value = letter == c"t"
        p.at += strlen(b"true") if p.value else strlen(b"false")
    elif starts_with_word(p.at, b"null"):
        p.token = TOKEN_NULL
        p.at += strlen(b"null")
    elif p.interpreter.json_decode_invalid and is_non_json_number(p.at):
        read_number(p)
    else:
        p.at += 1
        if letter == c"{":
            p.token = TOKEN_OBJECT
        elif letter == c"}":
            p.token = TOKEN_OBJECT_END
        elif letter == c"[":
            p.token = TOKEN_ARRAY
        elif letter == c"]":
            p.token = TOKEN_ARRAY_END
        elif letter == c":":
            p.token = TOKEN_COLON
        elif letter == c",":
            p.token = TOKEN_COMMA
        else:
            p.at -= 1
            set_parse_error(p, b"invalid token")


cdef inline bint starts_with_word(const char* at, const char* word) noexcept nogil:
    """Whether the text at `at` starts with `word`. The text's terminating zero stops the comparison."""
    while word[0] and at[0] == word[0]:
        at += 1
        word += 1
    return word[0] == 0


cdef void enter_nested(State* L, JsonParser* p) noexcept nogil:
    p.depth += 1
    if p.depth > p.interpreter.json_decode_depth or not lua.checkstack(L, 4):
        lua.raise_(L, b"Found too many nested data structures (%d) at character %d", p.depth, <int>(p.at - p.begin))


cdef void push_object(State* L, JsonParser* p) noexcept nogil:
    enter_nested(L, p)
    lua.createtable(L, 0, 0)
    read_token(p)
    while p.token != TOKEN_OBJECT_END:
        if p.token != TOKEN_STRING:
            raise_unexpected_token(L, p, b"object key string")
        lua.pushlstring(L, p.interpreter.text.data, p.interpreter.text.size)
        read_token(p)
        if p.token != TOKEN_COLON:
            raise_unexpected_token(L, p, b"colon")
        read_token(p)
        push_json_value(L, p)
        lua.rawset(L, -3)
        read_token(p)
        if p.token == TOKEN_OBJECT_END:
            break
        if p.token != TOKEN_COMMA:
            raise_unexpected_token(L, p, b"comma or object end")
        read_token(p)
        if p.token == TOKEN_OBJECT_END:
            raise_unexpected_token(L, p, b"object key string")
    p.depth -= 1


cdef void push_array(State* L, JsonParser* p) noexcept nogil:
    cdef int count = 0
    enter_nested(L, p)
    lua.createtable(L, 0, 0)
    read_token(p)
    while p.token != TOKEN_ARRAY_END:
        push_json_value(L, p)
        count += 1
        lua.rawseti(L, -2, count)
        read_token(p)
        if p.token == TOKEN_ARRAY_END:
            break
        if p.token != TOKEN_COMMA:
            raise_unexpected_token(L, p, b"comma or array end")
        read_token(p)
        if p.token == TOKEN_ARRAY_END:
            raise_unexpected_token(L, p, b"value")
    p.depth -= 1


cdef void push_json_value(State* L, JsonParser* p) noexcept nogil:
    """Push the value of the token that was read."""
    if p.token == TOKEN_STRING:
        lua.pushlstring(L, p.interpreter.text.data, p.interpreter.text.size)
    elif p.token == TOKEN_NUMBER:
        lua.pushnumber(L, p.number)
    elif p.token == TOKEN_BOOLEAN:
        lua.pushboolean(L, p.value)
    elif p.token == TOKEN_OBJECT:
        push_object(L, p)
    elif p.token == TOKEN_ARRAY:
        push_array(L, p)
    elif p.token == TOKEN_NULL:
        lua.pushlightuserdata(L, NULL)
    else:
        raise_unexpected_token(L, p, b"value")


cdef int json_decode(State* L) noexcept nogil:
    cdef JsonParser p
    cdef size_t size
    cdef int type = lua.type(L, 1)
    if lua.gettop(L) != 1:
        return lua.argument_error(L, 1, b"expected 1 argument")
    if type != LUA_STRING and type != LUA_NUMBER:
        return lua.argument_error(L, 1, b"string expected, got something else")
    p.interpreter = interpreter_of(L)
    p.begin = p.at = lua.tolstring(L, 1, &size)
    p.end = p.begin + size
    p.depth = 0
    if size >= 2 and (p.begin[0] == 0 or p.begin[1] == 0):
        return lua.raise_(L, b"JSON parser does not support UTF-16 or UTF-32")
    count_coded_bytes(p.interpreter, size)
    p.interpreter.text.clear()
    if not p.interpreter.text.reserve(size + 8):        # a decoded string is never longer than its source
        return lua.raise_(L, b"not enough memory")
    read_token(&p)
    push_json_value(L, &p)
    read_token(&p)
    if p.token != TOKEN_END:
        raise_unexpected_token(L, &p, b"the end")
    if p.interpreter.text.capacity > 1 << 20:
        p.interpreter.text.release()
    return 1


# ----------------------------------------------------------------------------------------------------------- settings

cdef bint has_argument(State* L, int at) noexcept nogil:
    return lua.gettop(L) >= at and lua.type(L, at) != LUA_NIL


cdef int32_t parse_json_setting(State* L, int at, int32_t least, int32_t most, int32_t now) noexcept nogil:
    cdef double value
    cdef char text[96]
    if not has_argument(L, at):
        return now
    value = lua.tonumber(L, at)
    if lua.type(L, at) != LUA_NUMBER or not least <= value <= most:
        snprintf(text, sizeof(text), b"expected integer between %d and %d", least, most)
        lua.argument_error(L, at, text)
    interpreter_of(L).json_changed = True
    return <int32_t>value


cdef bint parse_json_flag(State* L, int at, bint now) noexcept nogil:
    if not has_argument(L, at):
        return now
    if lua.type(L, at) != LUA_BOOLEAN:
        lua.argument_error(L, at, b"boolean expected")
    interpreter_of(L).json_changed = True
    return lua.toboolean(L, at)


cdef int encode_max_depth(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    i.json_encode_depth = parse_json_setting(L, 1, 1, DEFAULT_DEPTH, i.json_encode_depth)
    lua.pushnumber(L, i.json_encode_depth)
    return 1


cdef int decode_max_depth(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    i.json_decode_depth = parse_json_setting(L, 1, 1, DEFAULT_DEPTH, i.json_decode_depth)
    lua.pushnumber(L, i.json_decode_depth)
    return 1


cdef int encode_number_precision(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    i.json_precision = parse_json_setting(L, 1, 1, DEFAULT_PRECISION, i.json_precision)
    lua.pushnumber(L, i.json_precision)
    return 1


cdef int encode_sparse_array(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    i.json_sparse_convert = parse_json_flag(L, 1, i.json_sparse_convert)
    i.json_sparse_ratio = parse_json_setting(L, 2, 0, MAX_SETTING_VALUE, i.json_sparse_ratio)
    i.json_sparse_safe = parse_json_setting(L, 3, 0, MAX_SETTING_VALUE, i.json_sparse_safe)
    lua.pushboolean(L, i.json_sparse_convert)
    lua.pushnumber(L, i.json_sparse_ratio)
    lua.pushnumber(L, i.json_sparse_safe)
    return 3


cdef int encode_invalid_numbers(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    cdef const char* word
    if has_argument(L, 1) and lua.type(L, 1) == LUA_STRING:
        word = lua.tolstring(L, 1, NULL)
        if strcmp(word, b"null") != 0:
            return lua.argument_error(L, 1, b"invalid option")
        i.json_encode_invalid = 2
        i.json_changed = True
    else:
        i.json_encode_invalid = (
            parse_json_flag(L, 1, i.json_encode_invalid == 1) if has_argument(L, 1) else i.json_encode_invalid
        )
    if i.json_encode_invalid == 2:
        lua.pushstring(L, b"null")
    else:
        lua.pushboolean(L, i.json_encode_invalid)
    return 1


cdef int decode_invalid_numbers(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    i.json_decode_invalid = parse_json_flag(L, 1, i.json_decode_invalid)
    lua.pushboolean(L, i.json_decode_invalid)
    return 1


cdef int encode_keep_buffer(State* L) noexcept nogil:
    """Has no effect: all scripts share one scratch buffer."""
    lua.pushboolean(L, parse_json_flag(L, 1, True))
    return 1


cdef int new_json(State* L) noexcept nogil:
    push_json(L)
    return 1


cdef void push_json(State* L) noexcept nogil:
    lua.createtable(L, 0, 16)
    put_function(L, b"encode", json_encode)
    put_function(L, b"decode", json_decode)
    put_function(L, b"encode_max_depth", encode_max_depth)
    put_function(L, b"decode_max_depth", decode_max_depth)
    put_function(L, b"encode_number_precision", encode_number_precision)
    put_function(L, b"encode_sparse_array", encode_sparse_array)
    put_function(L, b"encode_invalid_numbers", encode_invalid_numbers)
    put_function(L, b"decode_invalid_numbers", decode_invalid_numbers)
    put_function(L, b"encode_keep_buffer", encode_keep_buffer)
    put_function(L, b"new", new_json)
    lua.pushlightuserdata(L, NULL)
    lua.setfield(L, -2, b"null")
    lua.pushstring(L, b"cjson")
    lua.setfield(L, -2, b"_NAME")
    lua.pushstring(L, b"2.1.0")
    lua.setfield(L, -2, b"_VERSION")
