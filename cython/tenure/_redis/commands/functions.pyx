"""FUNCTION and FCALL. Libraries are part of the group's state, in two hashes of an internal database.

    libraries   by name: the SHA1 of the text, and the text
    functions   by name in lower case: the library, the name, a description, flags, the SHA1 of the library's text

An interpreter loads a library at its first call of one of the library's functions, and caches the library by its SHA1.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcmp, memset, strlen

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_error
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_MOVABLE_KEYS, FLAG_NO_SCRIPT, FLAG_READ, FLAG_TRY_READ_FIRST, FLAG_WHILE_PAUSED,
    FLAG_WRITE, GROUP_SCRIPTING, Call, declare, insert_array_header, is_keyword, pattern_error, pattern_matches,
    record_write_result, reply_array, reply_bulk, reply_error, reply_help, reply_integer, reply_map, reply_nil, reply_ok,
    reply_set, reply_simple, reply_text,
)
from tenure._redis.encodings.compiled cimport (
    FOOTER_BYTES, PAYLOAD_VERSION, RdbReader, RdbWriter, checksum, payload_version, rdb_reader_init, rdb_reader_release,
    read_bytes, read_string, sha1_hex, write_bytes, write_string,
)
from tenure._redis.scripting.compiled cimport (
    SCRIPT_FLAGS_DECLARED, SHA_BYTES, Interpreter, acquire_call_interpreter, add_script, find_script, flag_name,
    is_valid_function_name, kill_script, next_shebang_word, parse_key_count, release_interpreter, run_script,
)
from tenure._store.state.compiled cimport (
    TYPE_HASH, Element, ElementWalk, drop_element, drop_key, element_find, elements_count, key_find, put_element,
    walk_element, walk_first, walk_next, walk_seek,
)
from tenure._store.tree.compiled cimport (
    INTERNAL_DATABASE, MAX_VARINT_BYTES, Item, Key, Reader, decode_bytes, decode_varint, literal_key, put_bytes, put_varint,
)

cdef enum:
    LIBRARY_OPCODE = 245        # precedes each library in a dump
    MAX_FUNCTION_NAME_BYTES = 1024
    HAS_DESCRIPTION = 1 << 16   # stored with a function's flags

cdef Key LIBRARIES_KEY = literal_key(b"libraries")
cdef Key FUNCTIONS_KEY = literal_key(b"functions")

cdef const char* BAD_NAME
BAD_NAME = (
    b"ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")

cdef struct FunctionRecord:
    Key library
    Key name
    Key description
    uint32_t flags
    Key sha


cdef inline bint names_equal(Key a, Key b) noexcept nogil:
    return a.size == b.size and memcmp(a.bytes, b.bytes, a.size) == 0


cdef bint refuse_with_format(Call* c, const char* format, Key word) noexcept nogil:
    cdef char text[256]
    snprintf(text, sizeof(text), format, <int>min(word.size, <uint32_t>128), word.bytes)
    reply_error(c, text)
    return False


# ----------------------------------------------------------------------------------------------------------- the state

cdef bint find_in_internal_hash(Call* c, Key what, Key name, Element* element) noexcept nogil:
    cdef Item* item = key_find(c.base, c.root, INTERNAL_DATABASE, what)
    return item != NULL and element_find(c.base, item, name, element)


cdef void walk_internal_hash(Call* c, Key what, ElementWalk* walk) noexcept nogil:
    cdef Item* item = key_find(c.base, c.root, INTERNAL_DATABASE, what)
    memset(walk, 0, sizeof(ElementWalk))
    if item != NULL:
        walk_first(walk, c.base, item)


cdef uint64_t internal_hash_size(Call* c, Key what) noexcept nogil:
    cdef Item* item = key_find(c.base, c.root, INTERNAL_DATABASE, what)
    return elements_count(c.base, item) if item != NULL else 0


cdef Key library_source(const Element* library) noexcept nogil:
    return make_key(library.value.bytes + SHA_BYTES, library.value.size - SHA_BYTES)


cdef FunctionRecord decode_function(const Element* element) noexcept nogil:
    cdef FunctionRecord f
    cdef Reader r
    r.at = element.value.bytes
    r.end = element.value.bytes + element.value.size
    r.failed = False
    f.library = decode_bytes(&r)
    f.name = decode_bytes(&r)
    f.description = decode_bytes(&r)
    f.flags = <uint32_t>decode_varint(&r)
    f.sha = decode_bytes(&r)
    return f


cdef Key copy_lowercase(Key name, char* into) noexcept nogil:
    """Copy `name` to `into` in lower case, truncated to MAX_FUNCTION_NAME_BYTES bytes."""
    cdef uint32_t i, size = min(name.size, <uint32_t>MAX_FUNCTION_NAME_BYTES)
    for i in range(size):
        into[i] = name.bytes[i] + 32 if c"A" <= name.bytes[i] <= c"Z" else name.bytes[i]
    return make_key(into, size)


cdef bint drop_library(Call* c, Key name) noexcept nogil:
    """Remove a library and its functions."""
    cdef char text[MAX_FUNCTION_NAME_BYTES]
    cdef Element element
    cdef const Item* item
    cdef Key dropped
    cdef ElementWalk walk
    walk_internal_hash(c, FUNCTIONS_KEY, &walk)
    while walk_element(&walk, &element):
        if not names_equal(decode_function(&element).library, name):
            walk_next(&walk)
            continue
        dropped = copy_lowercase(element.key, text)  # copy the key, because the tree changes during iteration
        if not record_write_result(c, drop_element(&c.store.head, INTERNAL_DATABASE, FUNCTIONS_KEY, dropped)):
            return False
        item = key_find(c.base, c.root, INTERNAL_DATABASE, FUNCTIONS_KEY)
        if item == NULL:
            break
        walk_seek(&walk, c.base, item, dropped)
    return record_write_result(c, drop_element(&c.store.head, INTERNAL_DATABASE, LIBRARIES_KEY, name))


# ------------------------------------------------------------------------------------------------------------- loading

cdef Key strip_quotes(Key word) noexcept nogil:
    if word.size >= 2 and word.bytes[0] == word.bytes[word.size - 1] and (word.bytes[0] == c'"' or word.bytes[0] == c"'"):
        return make_key(word.bytes + 1, word.size - 2)
    return word


cdef bint parse_library_shebang(Call* c, Key code, Key* name, uint32_t* body) noexcept nogil:
    """Parse a library's first line, `#!lua name=...`. If it is invalid, reply with an error and return False."""
    cdef size_t prefix_size = strlen(b"name=")
    cdef const char* end
    cdef const char* at
    cdef Key word, engine
    cdef bint named = False
    name.size = engine.size = 0
    engine.bytes = NULL
    if code.size < 2 or code.bytes[0] != c"#" or code.bytes[1] != c"!":
        reply_error(c, b"ERR Missing library metadata")
        return False
    end = <const char*>memchr(code.bytes, c"\n", code.size)
    if end == NULL:
        reply_error(c, b"ERR Invalid library metadata")
        return False
    body[0] = <uint32_t>(end - code.bytes)
    at = code.bytes + 2
    while at < end:
        word = next_shebang_word(&at, end)
        if engine.bytes == NULL:
            engine = word
        elif word.size < prefix_size or not is_keyword(make_key(word.bytes, prefix_size), b"name="):
            return refuse_with_format(c, b"ERR Invalid metadata value given: %.*s", word)
        elif named:
            reply_error(c, b"ERR Invalid metadata value, name argument was given multiple times")
            return False
        else:
            name[0] = strip_quotes(make_key(word.bytes + prefix_size, word.size - prefix_size))
            named = True
    if not named:
        reply_error(c, b"ERR Library name was not given")
        return False
    if not is_valid_function_name(name.bytes, name.size) or name.size > MAX_FUNCTION_NAME_BYTES:
        reply_error(c, BAD_NAME)
        return False
    if not is_keyword(engine, b"lua"):
        return refuse_with_format(c, b"ERR Engine '%.*s' not found", engine)
    return True


cdef bint register_functions(Call* c, Interpreter* i, Key library, Key sha, Vec[char]* registered) noexcept nogil:
    """Store a library's functions in the state. Fails if another library has a function with one of their names."""
    cdef Vec[char] value
    cdef char text[MAX_FUNCTION_NAME_BYTES]
    cdef Element there
    cdef Reader r
    cdef Key name, description
    cdef bint done = True
    memset(&value, 0, sizeof(value))
    r.at = registered.data
    r.end = registered.data + registered.size
    r.failed = False
    while done and r.at < r.end:
        name = decode_bytes(&r)
        description = decode_bytes(&r)
        if find_in_internal_hash(c, FUNCTIONS_KEY, copy_lowercase(name, text), &there):
            c.aborted = True
            done = refuse_with_format(c, b"ERR Function %.*s already exists", name)
            break
        value.clear()
        if not value.reserve(library.size + name.size + <size_t>description.size + SHA_BYTES + 5 * MAX_VARINT_BYTES):
            done = record_write_result(c, False)
            break
        put_bytes(&value, library)
        put_bytes(&value, name)
        put_bytes(&value, description)
        put_varint(&value, decode_varint(&r))
        put_bytes(&value, sha)
        done = record_write_result(c, not value.failed and put_element(
            &c.store.head, INTERNAL_DATABASE, FUNCTIONS_KEY, TYPE_HASH, copy_lowercase(name, text),
            make_key(value.data, value.size)))
    value.release()
    return done


cdef bint put_library(Call* c, Key name, Key sha, Key code) noexcept nogil:
    cdef Vec[char] value
    cdef bint done
    memset(&value, 0, sizeof(value))
    done = value.append(sha.bytes, SHA_BYTES) and value.append(code.bytes, code.size)
    if done:
        done = put_element(&c.store.head, INTERNAL_DATABASE, LIBRARIES_KEY, TYPE_HASH, name, make_key(value.data, value.size))
    value.release()
    return record_write_result(c, done)


cdef int compile_library(Call* c, Interpreter* i, Key sha, Key code, uint32_t body) noexcept nogil:
    """Compile a library and return its slot in the interpreter. On failure, reply with an error and return -1."""
    cdef int script = add_script(i, sha, code, body, 0, True)
    if script < 0 and i.text.size:
        c.out_of_memory = c.out_of_memory or not emit_error(c.reply, i.text.data, i.text.size)
    elif script < 0:
        reply_error(c, b"ERR no memory for a library")
    return script


cdef bint load_library(
        Call* c, Interpreter* i, Key code, bint replace, const char* there_already, Key* name) noexcept nogil:
    """Compile and store a library. On failure, return False; the call then replies with an error and is undone."""
    cdef Vec[char] registered
    cdef char sha[SHA_BYTES]
    cdef Element old
    cdef uint32_t body
    cdef bint exists, done
    if not parse_library_shebang(c, code, name, &body):
        return False
    exists = find_in_internal_hash(c, LIBRARIES_KEY, name[0], &old)
    if exists and not replace:
        return refuse_with_format(c, there_already, name[0])
    memset(&registered, 0, sizeof(registered))
    sha1_hex(code.bytes, code.size, sha)
    i.functions = &registered
    done = compile_library(c, i, make_key(sha, SHA_BYTES), code, body) >= 0
    i.functions = NULL
    if done and registered.size == 0:
        reply_error(c, b"ERR No functions registered")
        done = False
    done = done and (not exists or drop_library(c, name[0])) and register_functions(
        c, i, name[0], make_key(sha, SHA_BYTES), &registered) and put_library(c, name[0], make_key(sha, SHA_BYTES), code)
    registered.release()
    return done


cdef void function_load(Call* c) noexcept nogil:
    cdef Interpreter* i
    cdef uint32_t at
    cdef bint replace = False
    cdef Key name
    for at in range(2, c.count - 1):
        if not is_keyword(c.arguments[at], b"replace"):
            refuse_with_format(c, b"ERR Unknown option given: %.*s", c.arguments[at])
            return
        replace = True
    i = acquire_call_interpreter(c)
    if i == NULL:
        return
    if load_library(c, i, c.arguments[c.count - 1], replace, b"ERR Library '%.*s' already exists", &name):
        reply_bulk(c, name)
    release_interpreter(i)


cdef void function_delete(Call* c) noexcept nogil:
    cdef Element element
    if not find_in_internal_hash(c, LIBRARIES_KEY, c.arguments[2], &element):
        reply_error(c, b"ERR Library not found")
    elif drop_library(c, c.arguments[2]):
        reply_ok(c)


cdef bint drop_all_libraries(Call* c) noexcept nogil:
    return record_write_result(c, drop_key(&c.store.head, INTERNAL_DATABASE, FUNCTIONS_KEY)) and record_write_result(
        c, drop_key(&c.store.head, INTERNAL_DATABASE, LIBRARIES_KEY))


cdef void function_flush(Call* c) noexcept nogil:
    if c.count > 3:
        refuse_with_format(
            c, b"ERR unknown subcommand or wrong number of arguments for '%.*s'. Try FUNCTION HELP.", c.arguments[1])
    elif c.count == 3 and not is_keyword(c.arguments[2], b"sync") and not is_keyword(c.arguments[2], b"async"):
        reply_error(c, b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    elif drop_all_libraries(c):
        reply_ok(c)


# ------------------------------------------------------------------------------------------------ LIST, STATS and KILL

cdef void reply_function(Call* c, const FunctionRecord* f) noexcept nogil:
    cdef uint32_t i, count = 0
    reply_map(c, 3)
    reply_text(c, b"name")
    reply_bulk(c, f.name)
    reply_text(c, b"description")
    if f.flags & HAS_DESCRIPTION:
        reply_bulk(c, f.description)
    else:
        reply_nil(c)
    reply_text(c, b"flags")
    for i in range(5):
        count += (f.flags >> i) & 1
    reply_set(c, count)
    for i in range(5):
        if f.flags & (1 << i):
            reply_simple(c, flag_name(1 << i))


cdef void reply_functions(Call* c, Key library) noexcept nogil:
    cdef size_t begin = c.reply.size
    cdef uint64_t count = 0
    cdef Element element
    cdef FunctionRecord f
    cdef ElementWalk walk
    walk_internal_hash(c, FUNCTIONS_KEY, &walk)
    while walk_element(&walk, &element):
        f = decode_function(&element)
        if names_equal(f.library, library):
            reply_function(c, &f)
            count += 1
        walk_next(&walk)
    insert_array_header(c, begin, count)


cdef void function_list(Call* c) noexcept nogil:
    cdef bint with_code = False, chosen = False
    cdef Key pattern = LIBRARIES_KEY
    cdef size_t begin = c.reply.size
    cdef uint64_t count = 0
    cdef uint32_t i = 2
    cdef Element element
    cdef ElementWalk walk
    while i < c.count:
        if not with_code and is_keyword(c.arguments[i], b"withcode"):
            with_code = True
        elif not chosen and is_keyword(c.arguments[i], b"libraryname"):
            if i + 1 == c.count:
                reply_error(c, b"ERR library name argument was not given")
                return
            i += 1
            pattern = c.arguments[i]
            chosen = True
        else:
            refuse_with_format(c, b"ERR Unknown argument %.*s", c.arguments[i])
            return
        i += 1
    if pattern_error(pattern) != NULL:
        reply_error(c, pattern_error(pattern))
        return
    walk_internal_hash(c, LIBRARIES_KEY, &walk)
    while walk_element(&walk, &element):
        if not chosen or pattern_matches(pattern, element.key):
            reply_map(c, 4 if with_code else 3)
            reply_text(c, b"library_name")
            reply_bulk(c, element.key)
            reply_text(c, b"engine")
            reply_text(c, b"LUA")
            reply_text(c, b"functions")
            reply_functions(c, element.key)
            if with_code:
                reply_text(c, b"library_code")
                reply_bulk(c, library_source(&element))
            count += 1
        walk_next(&walk)
    insert_array_header(c, begin, count)


cdef void reply_running_script(Call* c) noexcept nogil:
    cdef Interpreter* i
    cdef uint32_t k
    if c.paused_call == NULL:
        reply_nil(c)
        return
    i = <Interpreter*>c.paused_call.paused_state
    reply_map(c, 3)
    reply_text(c, b"name")
    reply_bulk(c, make_key(i.name.data, i.name.size))
    reply_text(c, b"command")
    reply_array(c, c.paused_call.count)
    for k in range(c.paused_call.count):
        reply_bulk(c, c.paused_call.arguments[k])
    reply_text(c, b"duration_ms")
    reply_integer(c, (clock_monotonic_ns() - i.started_ns) // 1_000_000)


cdef void function_stats(Call* c) noexcept nogil:
    """FUNCTION STATS. Only the leader can answer it."""
    reply_map(c, 2)
    reply_text(c, b"running_script")
    reply_running_script(c)
    reply_text(c, b"engines")
    reply_map(c, 1)
    reply_text(c, b"LUA")
    reply_map(c, 2)
    reply_text(c, b"libraries_count")
    reply_integer(c, <int64_t>internal_hash_size(c, LIBRARIES_KEY))
    reply_text(c, b"functions_count")
    reply_integer(c, <int64_t>internal_hash_size(c, FUNCTIONS_KEY))


cdef void function_kill(Call* c) noexcept nogil:
    kill_script(c, True)


# --------------------------------------------------------------------------------------------------------------- dumps

cdef void function_dump(Call* c) noexcept nogil:
    """FUNCTION DUMP, in Redis's format: a marker and the text of each library, then a version and a checksum."""
    cdef Element element
    cdef RdbWriter w
    cdef ElementWalk walk
    cdef uint64_t sum_
    cdef unsigned char sign = LIBRARY_OPCODE
    cdef unsigned char version[2]
    version[0] = PAYLOAD_VERSION
    version[1] = 0
    memset(&w, 0, sizeof(w))
    walk_internal_hash(c, LIBRARIES_KEY, &walk)
    while walk_element(&walk, &element):
        write_bytes(&w, &sign, 1)
        write_string(&w, library_source(&element))
        walk_next(&walk)
    write_bytes(&w, version, 2)
    sum_ = checksum(w.bytes.data, w.bytes.size)
    write_bytes(&w, &sum_, 8)
    if w.out_of_memory:
        c.out_of_memory = True
    else:
        reply_bulk(c, make_key(w.bytes.data, w.bytes.size))
    w.bytes.release()


cdef bint restore_libraries(Call* c, Interpreter* i, RdbReader* r, bint replace) noexcept nogil:
    cdef const uint8_t* sign
    cdef Key code, name
    while r.at < r.end:
        sign = read_bytes(r, 1)
        if sign == NULL or sign[0] != LIBRARY_OPCODE:
            reply_error(c, b"ERR given type is not a function")
            return False
        code = read_string(r)
        if r.failed:
            reply_error(c, b"ERR Failed loading library data")
            return False
        if not load_library(c, i, code, replace, b"ERR Library %.*s already exists", &name):
            return False
    return True


cdef void function_restore(Call* c) noexcept nogil:
    cdef Key payload = c.arguments[2]
    cdef bint replace, flushes
    cdef Interpreter* i
    cdef RdbReader r
    if c.count > 4:
        refuse_with_format(
            c, b"ERR unknown subcommand or wrong number of arguments for '%.*s'. Try FUNCTION HELP.", c.arguments[1])
        return
    replace = c.count == 4 and is_keyword(c.arguments[3], b"replace")
    flushes = c.count == 4 and is_keyword(c.arguments[3], b"flush")
    if c.count == 4 and not replace and not flushes and not is_keyword(c.arguments[3], b"append"):
        reply_error(c, b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
        return
    if payload_version(payload) < 0:
        reply_error(c, b"ERR DUMP payload version or checksum are wrong")
        return
    i = acquire_call_interpreter(c)
    if i == NULL:
        return
    payload.size -= FOOTER_BYTES
    rdb_reader_init(&r, payload)
    if (not flushes or drop_all_libraries(c)) and restore_libraries(c, i, &r, replace):
        reply_ok(c)
    else:
        c.aborted = True
    rdb_reader_release(&r)
    release_interpreter(i)


# --------------------------------------------------------------------------------------------------------------- FCALL

cdef int find_or_load_library(Call* c, Interpreter* i, const FunctionRecord* f) noexcept nogil:
    """The slot of the function's library in the interpreter, or -1 after an error. Loads the library if necessary."""
    cdef int script = find_script(i, f.sha, True)
    cdef Element library
    cdef Key code
    if script >= 0:
        return script
    if not find_in_internal_hash(c, LIBRARIES_KEY, f.library, &library):
        reply_error(c, b"ERR Function not found")
        return -1
    code = library_source(&library)
    return compile_library(c, i, f.sha, code, <uint32_t>(<const char*>memchr(code.bytes, c"\n", code.size) - code.bytes))


cdef void call_function(Call* c, bint read_only) noexcept nogil:
    cdef char text[MAX_FUNCTION_NAME_BYTES]
    cdef Element element
    cdef uint32_t keys_count
    cdef Interpreter* i
    cdef FunctionRecord f
    cdef int script
    if (c.arguments[1].size > MAX_FUNCTION_NAME_BYTES
            or not find_in_internal_hash(c, FUNCTIONS_KEY, copy_lowercase(c.arguments[1], text), &element)):
        reply_error(c, b"ERR Function not found")
        return
    if not parse_key_count(c, b"ERR Bad number of keys provided", &keys_count):
        return
    f = decode_function(&element)
    i = acquire_call_interpreter(c)
    if i == NULL:
        return
    script = find_or_load_library(c, i, &f)
    if script < 0:
        release_interpreter(i)
        return
    run_script(c, i, <uint32_t>script, element.key, f.name, (f.flags & 0xFFFF) | SCRIPT_FLAGS_DECLARED, keys_count, read_only)


cdef void fcall(Call* c) noexcept nogil:
    call_function(c, False)


cdef void fcall_ro(Call* c) noexcept nogil:
    call_function(c, True)


declare(b"fcall", fcall, -3, FLAG_TRY_READ_FIRST | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"7.0.0", b"Calls a function.")
declare(b"fcall_ro", fcall_ro, -3, FLAG_READ | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"7.0.0", b"Calls a read-only function.")
declare(b"function", NULL, -2, 0, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0", b"Manages function libraries.")
declare(b"function|delete", function_delete, 3, FLAG_WRITE | FLAG_COMPOUND | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Deletes a library with its functions.")
declare(b"function|dump", function_dump, 2, FLAG_TRY_READ_FIRST | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Serialises all libraries.")
declare(b"function|flush", function_flush, -2, FLAG_WRITE | FLAG_COMPOUND | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Deletes every library.")
declare(b"function|help", reply_help, 2, FLAG_READ, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0", b"Lists the subcommands.")
declare(b"function|kill", function_kill, 2, FLAG_NO_SCRIPT | FLAG_WHILE_PAUSED, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Kills the running function.")
declare(b"function|list", function_list, -2, FLAG_TRY_READ_FIRST | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Lists the libraries and their functions.")
declare(b"function|load", function_load, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_NO_SCRIPT, 0, 0, 0,
        GROUP_SCRIPTING, b"7.0.0", b"Loads a library.")
declare(b"function|restore", function_restore, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_NO_SCRIPT, 0, 0, 0,
        GROUP_SCRIPTING, b"7.0.0", b"Loads the libraries of a dump.")
declare(b"function|stats", function_stats, 2, FLAG_NO_SCRIPT | FLAG_WHILE_PAUSED, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Counts libraries and functions.")
