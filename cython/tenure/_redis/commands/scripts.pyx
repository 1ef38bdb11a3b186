"""EVAL and SCRIPT. The text of each script is part of the group's state, so the next leader has it too.

Two hashes in an internal database hold the scripts by their SHA1:

    scripts     from SCRIPT LOAD: kept until SCRIPT FLUSH
    evaluated   from EVAL: at most MAX_EVALUATED, then each new script evicts another. Otherwise, a program that
                generates a new script for every call would fill the state.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, strlen

from tenure._net.compiled cimport emit_error
from tenure._redis.compiled cimport (
    FLAG_MANY, FLAG_MAY_READ, FLAG_MOVABLE_KEYS, FLAG_NO_SCRIPT, FLAG_READ, FLAG_WHILE_PAUSED, GROUP_SCRIPTING, Call,
    changed, declare, is_word, random_below, reply_array, reply_bulk, reply_error, reply_help, reply_integer, reply_ok,
)
from tenure._redis.encodings.compiled cimport sha1_text
from tenure._redis.scripting.compiled cimport (
    SCRIPT_DECLARED, SHA_BYTES, Interpreter, Script, add_script, find_script, find_text, flag_of, give_interpreter,
    interpreter_for, kill_script, run_script, take_keys_count, take_shebang_word,
)
from tenure._store.state.compiled cimport (
    TYPE_HASH, Element, Walk, drop_element, drop_key, element_find, elements_count, key_find, put_element, walk_element,
    walk_select,
)
from tenure._store.tree.compiled cimport OWN_DATABASE, Item, Key, literal_key

cdef enum:
    MAX_EVALUATED = 1000

cdef Key SCRIPTS = literal_key(b"scripts")
cdef Key EVALUATED = literal_key(b"evaluated")
cdef Key NO_NAME
NO_NAME.bytes = b""
NO_NAME.size = 0


cdef inline Key key_of(const char* bytes, size_t size) noexcept nogil:
    cdef Key key
    key.bytes = bytes
    key.size = <uint32_t>size
    return key


# ----------------------------------------------------------------------------------------------------------- the state

cdef bint text_among(Call* c, Key kind, Key sha, Key* text) noexcept nogil:
    cdef Item* item = key_find(c.base, c.root, OWN_DATABASE, kind)
    cdef Element element
    if item == NULL or not element_find(c.base, item, sha, &element):
        return False
    text[0] = element.value
    return True


cdef bint text_in_state(Call* c, Key sha, Key* text) noexcept nogil:
    return text_among(c, SCRIPTS, sha, text) or text_among(c, EVALUATED, sha, text)


cdef bint is_in_state(Call* c, Script* script) noexcept nogil:
    """Whether the state holds the script. Skips the lookup if the group's own database is unchanged since the last lookup."""
    cdef uint64_t digest = c.root.databases[<int>OWN_DATABASE].digest
    cdef Key text
    if script.known != digest or digest == 0:
        if not text_in_state(c, key_of(script.sha, SHA_BYTES), &text):
            return False
        script.known = digest
    return True


cdef bint free_script_slot(Call* c) noexcept nogil:
    """If the cache of EVAL's scripts is full, evict one at random."""
    cdef Item* item = key_find(c.base, c.root, OWN_DATABASE, EVALUATED)
    cdef uint64_t count = elements_count(c.base, item) if item != NULL else 0
    cdef Element element
    cdef Walk walk
    if count < MAX_EVALUATED:
        return True
    walk_select(&walk, c.base, item, random_below(count))
    walk_element(&walk, &element)
    return changed(c, drop_element(&c.store.head, OWN_DATABASE, EVALUATED, element.key))


cdef bint put_in_state(Call* c, Script* script, Key kind) noexcept nogil:
    return (kind.bytes != EVALUATED.bytes or free_script_slot(c)) and changed(c, put_element(
        &c.store.head, OWN_DATABASE, kind, TYPE_HASH, key_of(script.sha, SHA_BYTES), key_of(script.text, script.text_size)))


# ------------------------------------------------------------------------------------------------------------ the text

cdef bint refuse_word(Call* c, const char* why, Key word) noexcept nogil:
    cdef char text[200]
    snprintf(text, sizeof(text), b"ERR %s: %.*s", why, <int>min(word.size, <uint32_t>100), word.bytes)
    reply_error(c, text)
    return False


cdef bint take_flags(Call* c, Key words, uint32_t* flags) noexcept nogil:
    """Parse the comma-separated flags of a script's shebang line, and add them to `flags`."""
    cdef const char* end
    cdef Key word
    cdef uint32_t flag
    while True:
        end = <const char*>memchr(words.bytes, c",", words.size)
        word = key_of(words.bytes, words.size if end == NULL else end - words.bytes)
        flag = flag_of(word.bytes, word.size)
        if flag == 0:
            return refuse_word(c, b"Unexpected flag in script shebang", word)
        flags[0] |= flag
        if end == NULL:
            return True
        words = key_of(end + 1, words.size - word.size - 1)


cdef bint take_script_heading(Call* c, Key text, uint32_t* flags, uint32_t* body) noexcept nogil:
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
    flags[0] = SCRIPT_DECLARED
    at = text.bytes
    while at < end:
        word = take_shebang_word(&at, end)
        if first:
            first = False
            if not is_word(word, b"#!lua"):
                return refuse_word(c, b"Unexpected engine in script shebang", word)
        elif word.size >= prefix_size and is_word(key_of(word.bytes, prefix_size), b"flags="):
            if word.size > prefix_size and not take_flags(c, key_of(word.bytes + prefix_size, word.size - prefix_size), flags):
                return False
        else:
            return refuse_word(c, b"Unknown lua shebang option", word)
    return True


cdef int compile_text(Call* c, Interpreter* i, Key sha, Key text) noexcept nogil:
    """Compile a script and return its slot in the interpreter. On failure, reply with an error and return -1."""
    cdef uint32_t flags, body
    cdef int script
    if not take_script_heading(c, text, &flags, &body):
        return -1
    script = add_script(i, sha, text, body, flags, False)
    if script < 0:
        if i.text.size:
            c.lost = c.lost or not emit_error(c.reply, i.text.data, i.text.size)
        else:
            reply_error(c, b"ERR no memory for a script")
    return script


cdef int script_by_text(Call* c, Interpreter* i, Key text, bint loads) noexcept nogil:
    """Compile a script, store it in the state, and return its slot. With `loads` (SCRIPT LOAD), it is never evicted.

    Returns -1 after replying with an error, if the call must run as an atomic write, or if the store is full.
    """
    cdef int script = find_text(i, text)
    cdef char sha[SHA_BYTES]
    cdef Key there
    if script < 0:
        sha1_text(text.bytes, text.size, sha)
        script = compile_text(c, i, key_of(sha, SHA_BYTES), text)
        if script < 0:
            return -1
    if text_among(c, SCRIPTS, key_of(i.scripts.data[script].sha, SHA_BYTES), &there) if loads else is_in_state(
            c, &i.scripts.data[script]):
        return script
    if c.store == NULL:
        c.undecided = True
        return -1
    return script if put_in_state(c, &i.scripts.data[script], SCRIPTS if loads else EVALUATED) else -1


cdef void lower_sha(Key given, char* sha) noexcept nogil:
    cdef int i
    for i in range(SHA_BYTES):
        sha[i] = given.bytes[i] + 32 if c"A" <= given.bytes[i] <= c"Z" else given.bytes[i]


cdef int script_by_sha(Call* c, Interpreter* i, Key given) noexcept nogil:
    cdef char sha[SHA_BYTES]
    cdef int script
    cdef Key text
    lower_sha(given, sha)
    script = find_script(i, key_of(sha, SHA_BYTES), False)
    if script >= 0 and is_in_state(c, &i.scripts.data[script]):
        return script
    if script < 0 and text_in_state(c, key_of(sha, SHA_BYTES), &text):
        return compile_text(c, i, key_of(sha, SHA_BYTES), text)
    reply_error(c, b"NOSCRIPT No matching script. Please use EVAL.")
    return -1


# ---------------------------------------------------------------------------------------------------------------- EVAL

cdef void evaluate(Call* c, bint by_sha, bint read_only) noexcept nogil:
    cdef Interpreter* i
    cdef uint32_t keys_count
    cdef Script* known
    cdef int script
    if by_sha and c.arguments[1].size != SHA_BYTES:
        reply_error(c, b"NOSCRIPT No matching script. Please use EVAL.")
        return
    if not take_keys_count(c, b"ERR value is not an integer or out of range", &keys_count):
        return
    i = interpreter_for(c)
    if i == NULL:
        return
    script = script_by_sha(c, i, c.arguments[1]) if by_sha else script_by_text(c, i, c.arguments[1], False)
    if script < 0:
        give_interpreter(i)
        return
    known = &i.scripts.data[script]
    run_script(c, i, <uint32_t>script, NO_NAME, key_of(known.sha, SHA_BYTES), known.flags, keys_count, read_only)


cdef void eval_(Call* c) noexcept nogil:
    evaluate(c, False, False)


cdef void evalsha(Call* c) noexcept nogil:
    evaluate(c, True, False)


cdef void eval_ro(Call* c) noexcept nogil:
    evaluate(c, False, True)


cdef void evalsha_ro(Call* c) noexcept nogil:
    evaluate(c, True, True)


# -------------------------------------------------------------------------------------------------------------- SCRIPT

cdef void script_load(Call* c) noexcept nogil:
    cdef Interpreter* i = interpreter_for(c)
    cdef int script
    if i == NULL:
        return
    script = script_by_text(c, i, c.arguments[2], True)
    if script >= 0:
        reply_bulk(c, key_of(i.scripts.data[script].sha, SHA_BYTES))
    give_interpreter(i)


cdef void script_exists(Call* c) noexcept nogil:
    cdef char sha[SHA_BYTES]
    cdef Key text
    cdef uint32_t i
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        if c.arguments[i].size != SHA_BYTES:
            reply_integer(c, 0)
            continue
        lower_sha(c.arguments[i], sha)
        reply_integer(c, text_in_state(c, key_of(sha, SHA_BYTES), &text))


cdef void script_flush(Call* c) noexcept nogil:
    if c.count > 3 or (c.count == 3 and not is_word(c.arguments[2], b"sync") and not is_word(c.arguments[2], b"async")):
        reply_error(c, b"ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    elif changed(c, drop_key(&c.store.head, OWN_DATABASE, SCRIPTS)) and changed(
            c, drop_key(&c.store.head, OWN_DATABASE, EVALUATED)):
        reply_ok(c)


cdef void script_kill(Call* c) noexcept nogil:
    kill_script(c, False)


declare(b"eval", eval_, -3, FLAG_MAY_READ | FLAG_MANY | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Runs a script.")
declare(b"eval_ro", eval_ro, -3, FLAG_READ | FLAG_MANY | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING, b"7.0.0",
        b"Runs a read-only script.")
declare(b"evalsha", evalsha, -3, FLAG_MAY_READ | FLAG_MANY | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"2.6.0", b"Runs a cached script by its SHA1.")
declare(b"evalsha_ro", evalsha_ro, -3, FLAG_READ | FLAG_MANY | FLAG_NO_SCRIPT | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SCRIPTING,
        b"7.0.0", b"Runs a cached read-only script by its SHA1.")
declare(b"script", NULL, -2, 0, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0", b"Manages the script cache.")
declare(b"script|exists", script_exists, -3, FLAG_MAY_READ | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Checks which scripts are cached.")
declare(b"script|flush", script_flush, -2, FLAG_MANY | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Empties the script cache.")
declare(b"script|help", reply_help, 2, FLAG_READ, 0, 0, 0, GROUP_SCRIPTING, b"5.0.0", b"Lists the subcommands.")
declare(b"script|kill", script_kill, 2, FLAG_NO_SCRIPT | FLAG_WHILE_PAUSED, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Kills the running script.")
declare(b"script|load", script_load, 3, FLAG_MANY | FLAG_MAY_READ | FLAG_NO_SCRIPT, 0, 0, 0, GROUP_SCRIPTING, b"2.6.0",
        b"Caches a script, and returns its SHA1.")
