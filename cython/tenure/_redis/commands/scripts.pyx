"""EVAL and SCRIPT. The text of each script is part of the group's state, so the next leader has it too.

Two hashes in an internal database hold the scripts by their SHA1:

    scripts     from SCRIPT LOAD: kept until SCRIPT FLUSH
    evaluated   from EVAL: at most MAX_EVAL_SCRIPTS, then each new script evicts another. Otherwise, a program that
                generates a new script for every call would fill the state.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, strlen

from tenure._net.compiled cimport emit_error
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_MOVABLE_KEYS, FLAG_NO_SCRIPT, FLAG_READ, FLAG_TRY_READ_FIRST, FLAG_WHILE_PAUSED, GROUP_SCRIPTING,
    Call, declare, is_keyword, random_below, record_write_result, reply_array, reply_bulk, reply_error, reply_help,
    reply_integer, reply_ok,
)
from tenure._redis.encodings.compiled cimport sha1_hex
from tenure._redis.scripting.compiled cimport (
    SCRIPT_FLAGS_DECLARED, SHA_BYTES, Interpreter, Script, acquire_call_interpreter, add_script, find_script,
    find_script_by_text, kill_script, next_shebang_word, parse_key_count, parse_script_flag, release_interpreter,
    run_script,
)
from tenure._store.state.compiled cimport (
    TYPE_HASH, Element, ElementWalk, drop_element, drop_key, element_find, elements_count, key_find, put_element,
    walk_element, walk_select,
)
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item, Key, literal_key

cdef enum:
    MAX_EVAL_SCRIPTS = 1000

cdef Key SCRIPTS_KEY = literal_key(b"scripts")
cdef Key EVAL_SCRIPTS_KEY = literal_key(b"evaluated")
cdef Key NO_NAME
NO_NAME.bytes = b""
NO_NAME.size = 0


cdef inline Key make_key(const char* bytes, size_t size) noexcept nogil:
    cdef Key key
    key.bytes = bytes
    key.size = <uint32_t>size
    return key


# ----------------------------------------------------------------------------------------------------------- the state

cdef bint find_stored_text(Call* c, Key kind, Key sha, Key* text) noexcept nogil:
    cdef Item* item = key_find(c.base, c.root, INTERNAL_DATABASE, kind)
    cdef Element element
    if item == NULL or not element_find(c.base, item, sha, &element):
        return False
    text[0] = element.value
    return True


cdef bint find_script_text(Call* c, Key sha, Key* text) noexcept nogil:
    return find_stored_text(c, SCRIPTS_KEY, sha, text) or find_stored_text(c, EVAL_SCRIPTS_KEY, sha, text)


cdef bint is_script_stored(Call* c, Script* script) noexcept nogil:
    """Whether the state holds the script. Skips the lookup if the group's own database is unchanged since the last lookup."""
    cdef uint64_t digest = c.root.databases[<int>INTERNAL_DATABASE].digest
    cdef Key text
    if script.verified_digest != digest or digest == 0:
        if not find_script_text(c, make_key(script.sha, SHA_BYTES), &text):
            return False
        script.verified_digest = digest
    return True


cdef bint evict_script_if_full(Call* c) noexcept nogil:
    """If the cache of EVAL's scripts is full, evict one at random."""
    cdef Item* item = key_find(c.base, c.root, INTERNAL_DATABASE, EVAL_SCRIPTS_KEY)
    cdef uint64_t count = elements_count(c.base, item) if item != NULL else 0
    cdef Element element
    cdef ElementWalk walk
    if count < MAX_EVAL_SCRIPTS:
        return True
    walk_select(&walk, c.base, item, random_below(count))
    walk_element(&walk, &element)
    return record_write_result(c, drop_element(&c.store.head, INTERNAL_DATABASE, EVAL_SCRIPTS_KEY, element.key))


cdef bint store_script(Call* c, Script* script, Key kind) noexcept nogil:
    return (kind.bytes != EVAL_SCRIPTS_KEY.bytes or evict_script_if_full(c)) and record_write_result(c, put_element(
        &c.store.head, INTERNAL_DATABASE, kind, TYPE_HASH, make_key(script.sha, SHA_BYTES),
        make_key(script.text, script.text_size)))


# ------------------------------------------------------------------------------------------------------------ the text

cdef bint reject_argument(Call* c, const char* why, Key word) noexcept nogil:
    cdef char text[200]
    snprintf(text, sizeof(text), b"ERR %s: %.*s", why, <int>min(word.size, <uint32_t>100), word.bytes)
    reply_error(c, text)
    return False


cdef bint parse_shebang_flags(Call* c, Key words, uint32_t* flags) noexcept nogil:
    """Parse the comma-separated flags of a script's shebang line, and add them to `flags`."""
    cdef const char* end
    cdef Key word
    cdef uint32_t flag
    while True:
        end = <const char*>memchr(words.bytes, c",", words.size)
        word = make_key(words.bytes, words.size if end == NULL else end - words.bytes)
        flag = parse_script_flag(word.bytes, word.size)
        if flag == 0:
            return reject_argument(c, b"Unexpected flag in script shebang", word)
        flags[0] |= flag
        if end == NULL:
            return True
        words = make_key(end + 1, words.size - word.size - 1)


cdef bint parse_script_shebang(Call* c, Key text, uint32_t* flags, uint32_t* body) noexcept nogil:
    """Parse a script's optional `#!lua flags=...` line, and set `body` to the offset at which the line ends.

    If the line is invalid, reply with an error and return False.
    """
    cdef size_t prefix_size = strlen(b"flags=")
    cdef const char* end
    cdef const char* at
    cdef Key word
    cdef bint first = True
    flags[0] = body[0] = 0
    if text.size < 2 or text.bytes[0] != c"#" or text.bytes[1] != c"!":
        return True
    end = <const char*>memchr(text.bytes, c"\n", text.size)
    if end == NULL:
        reply_error(c, b"ERR Invalid script shebang")
        return False
    body[0] = <uint32_t>(end - text.bytes)
    flags[0] = SCRIPT_FLAGS_DECLARED
    at = text.bytes
    while at < end:
        word = next_shebang_word(&at, end)
        if first:
            first = False
            if not is_keyword(word, b"#!lua"):
                return reject_argument(c, b"Unexpected engine in script shebang", word)
        elif word.size >= prefix_size and is_keyword(make_key(word.bytes, prefix_size), b"flags="):
            if (word.size > prefix_size
                    and not parse_shebang_flags(c, make_key(word.bytes + prefix_size, word.size - prefix_size), flags)):
                return False
        else:
            return reject_argument(c, b"Unknown lua shebang option", word)
    return True


cdef int compile_text(Call* c, Interpreter* i, Key sha, Key text) noexcept nogil:
    """Compile a script and return its slot in the interpreter. On failure, reply with an error and return -1."""
    cdef uint32_t flags, body
    cdef int script
    if not parse_script_shebang(c, text, &flags, &body):
        return -1
    script = add_script(i, sha, text, body, flags, False)
    if script < 0:
        if i.text.size:
            c.out_of_memory = c.out_of_memory or not emit_error(c.reply, i.text.data, i.text.size)
        else:
            reply_error(c, b"ERR no memory for a script")
    return script


cdef int load_script_by_text(Call* c, Interpreter* i, Key text, bint loads) noexcept nogil:
    """Compile a script, store it in the state, and return its slot. With `loads` (SCRIPT LOAD), it is never evicted.

    Returns -1 after replying with an error, if the call must run as an atomic write, or if the store is full.
    """
    cdef int script = find_script_by_text(i, text)
    cdef char sha[SHA_BYTES]
    cdef Key there
    if script < 0:
        sha1_hex(text.bytes, text.size, sha)
        script = compile_text(c, i, make_key(sha, SHA_BYTES), text)
        if script < 0:
            return -1
    if find_stored_text(c, SCRIPTS_KEY, make_key(i.scripts.data[script].sha, SHA_BYTES), &there) if loads else is_script_stored(
            c, &i.scripts.data[script]):
        return script
    if c.store == NULL:
        c.undecided = True
        return -1
    return script if store_script(c, &i.scripts.data[script], SCRIPTS_KEY if loads else EVAL_SCRIPTS_KEY) else -1


cdef void lowercase_sha(Key given, char* sha) noexcept nogil:
    cdef int i
    for i in range(SHA_BYTES):
        sha[i] = given.bytes[i] + 32 if c"A" <= given.bytes[i] <= c"Z" else given.bytes[i]


cdef int load_script_by_sha(Call* c, Interpreter* i, Key given) noexcept nogil:
    cdef char sha[SHA_BYTES]
    cdef int script
    cdef Key text
    lowercase_sha(given, sha)
    script = find_script(i, make_key(sha, SHA_BYTES), False)
    if script >= 0 and is_script_stored(c, &i.scripts.data[script]):
        return script
    if script < 0 and find_script_text(c, make_key(sha, SHA_BYTES), &text):
        return compile_text(c, i, make_key(sha, SHA_BYTES), text)
    reply_error(c, b"NOSCRIPT No matching script. Please use EVAL.")
    return -1


# ---------------------------------------------------------------------------------------------------------------- EVAL

cdef void run_eval(Call* c, bint by_sha, bint read_only) noexcept nogil:
    cdef Interpreter* i
    cdef uint32_t keys_count
    cdef Script* known
    cdef int script
    if by_sha and c.arguments[1].size != SHA_BYTES:
        reply_error(c, b"NOSCRIPT No matching script. Please use EVAL.")
        return
    if not parse_key_count(c, b"ERR value is not an integer or out of range", &keys_count):
        return
    i = acquire_call_interpreter(c)
    if i == NULL:
        return
    script = load_script_by_sha(c, i, c.arguments[1]) if by_sha else load_script_by_text(c, i, c.arguments[1], False)
    if script < 0:
        release_interpreter(i)
        return
    known = &i.scripts.data[script]
    run_script(c, i, <uint32_t>script, NO_NAME, make_key(known.sha, SHA_BYTES), known.flags, keys_count, read_only)


cdef void eval_(Call* c) noexcept nogil:
    run_eval(c, False, False)


cdef void evalsha(Call* c) noexcept nogil:
    run_eval(c, True, False)


cdef void eval_ro(Call* c) noexcept nogil:
    run_eval(c, False, True)


cdef void evalsha_ro(Call* c) noexcept nogil:
    run_eval(c, True, True)


# -------------------------------------------------------------------------------------------------------------- SCRIPT

cdef void script_load(Call* c) noexcept nogil:
    cdef Interpreter* i = acquire_call_interpreter(c)
    cdef int script
    if i == NULL:
        return
    script = load_script_by_text(c, i, c.arguments[2], True)
    if script >= 0:
        reply_bulk(c, make_key(i.scripts.data[script].sha, SHA_BYTES))
    release_interpreter(i)


cdef void script_exists(Call* c) noexcept nogil:
    cdef char sha[SHA_BYTES]
    cdef Key text
    cdef uint32_t i
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        if c.arguments[i].size != SHA_BYTES:
            reply_integer(c, 0)
            continue
        lowercase_sha(c.arguments[i], sha)
        reply_integer(c, find_script_text(c, make_key(sha, SHA_BYTES), &text))


cdef void script_flush(Call* c) noexcept nogil:
    if c.count > 3 or (c.count == 3 and not is_keyword(c.arguments[2], b"sync") and not is_keyword(c.arguments[2], b"async")):
        reply_error(c, b"ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    elif record_write_result(c, drop_key(&c.store.head, INTERNAL_DATABASE, SCRIPTS_KEY)) and record_write_result(
            c, drop_key(&c.store.head, INTERNAL_DATABASE, EVAL_SCRIPTS_KEY)):
        reply_ok(c)


cdef void script_kill(Call* c) noexcept nogil:
    kill_script(c, False)


declare(b"eval", eval_, -3, FLAG_TRY_READ_FIRST | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"2.6.0", b"Runs a script.")
declare(b"eval_ro", eval_ro, -3, FLAG_READ | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"7.0.0", b"Runs a read-only script.")
declare(b"evalsha", evalsha, -3, FLAG_TRY_READ_FIRST | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0,
        GROUP_SCRIPTING, b"2.6.0", b"Runs a cached script by its SHA1.")
declare(b"evalsha_ro", evalsha_ro, -3, FLAG_READ | FLAG_COMPOUND | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"7.0.0", b"Runs a cached read-only script by its SHA1.")
declare(b"script", NULL, -2, 0, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0", b"Manages the script cache.")
declare(b"script|exists", script_exists, -3, FLAG_TRY_READ_FIRST | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Checks which scripts are cached.")
declare(b"script|flush", script_flush, -2, FLAG_COMPOUND | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Empties the script cache.")
declare(b"script|help", reply_help, 2, FLAG_READ, 0, 0, 0, GROUP_SCRIPTING, b"5.0.0", b"Lists the subcommands.")
declare(b"script|kill", script_kill, 2, FLAG_NO_SCRIPT | FLAG_WHILE_PAUSED, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Kills the running script.")
declare(b"script|load", script_load, 3, FLAG_COMPOUND | FLAG_TRY_READ_FIRST | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING,
        b"2.6.0", b"Caches a script, and returns its SHA1.")
