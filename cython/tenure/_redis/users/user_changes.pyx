"""ACL SETUSER and ACL DELUSER: atomic writes that change the user lines described in `users.pxd`.

The member that a client is connected to forwards them as the internal commands `tenure.user` and `tenure.users.gone`.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, memset

from tenure._core.compiled cimport sha256_hex
from tenure._core.literals cimport equals_literal
from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_DENY_OOM, FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_SESSION, FLAG_WRITE, GROUP_SERVER, Call, Command,
    declare, is_keyword, lookup_command, record_write_result, reply_error, reply_integer, reply_ok,
)
from tenure._store.state.compiled cimport put_string
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Key

cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* part, size_t part_size) noexcept

cdef enum:
    MAX_USERS_TEXT_BYTES = 1 << 20  # the size limit of all user lines together
    MAX_RULE_BYTES = 1 << 12
    # The limit for one user's patterns, and for its rules, because each is compared with all others.
    MAX_RULE_LIST_BYTES = 1 << 14

cdef struct UserBuilder:
    # A user that is being edited. In each list below, every word is preceded by a space.
    Key name
    bint enabled
    bint without_password
    bint uses_configured_password
    Vec[char] passwords
    Vec[char] keys
    Vec[char] channels
    Vec[char] rules
    bint out_of_memory          # an allocation failed

cdef const char* UNKNOWN_NAME_ERROR = b"Unknown command or category name in ACL"
cdef const char* SYNTAX_ERROR = b"Syntax error"
cdef const char* INVALID_HASH_ERROR = (
    b"The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
cdef const char* NO_SUCH_PASSWORD_ERROR = b"The password you are trying to remove from the user does not exist"
cdef const char* AFTER_ALL_KEYS_ERROR = (
    b"Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try "
    b"'resetkeys' to start with an empty list of patterns")
cdef const char* AFTER_ALL_CHANNELS_ERROR = (
    b"Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try "
    b"'resetchannels' to start with an empty list of channels")
cdef const char* READ_WRITE_KEYS_ERROR = b"Permissions to only read, or only write, a key are not supported here"
cdef const char* TOO_MANY_RULES_ERROR = b"Too many of them for one user"
cdef const char* NO_SELECTORS_ERROR = b"Selectors are not supported here"


cdef inline bint is_default_user(Key name) noexcept nogil:
    return equals_literal(name.bytes, name.size, b"default")


# -------------------------------------------------------------------------------------------------------- lists of words

cdef void append_word(UserBuilder* d, Vec[char]* words, Key word) noexcept nogil:
    d.out_of_memory = d.out_of_memory or not (words.push(c" ") and words.append(word.bytes, word.size))


cdef inline Key word_list_text(const Vec[char]* words) noexcept nogil:
    """Return a list of words as text, without its leading space."""
    cdef Key text
    text.bytes = words.data + 1
    text.size = <uint32_t>(words.size - 1) if words.size else 0
    return text


cdef bint remove_word(Vec[char]* words, Key word) noexcept nogil:
    """Remove a word from a list. Returns whether it was there."""
    cdef const char* found
    cdef size_t at = 1
    while at + word.size <= words.size:
        found = <const char*>memmem(words.data + at, words.size - at, word.bytes, word.size)
        if found == NULL:
            break
        at = <size_t>(found - words.data)
        if words.data[at - 1] == c" " and (at + word.size == words.size or found[word.size] == c" "):
            words.remove(at - 1, word.size + 1)
            return True
        at += word.size         # words contain no spaces, so no word can start inside this match
    return False


cdef void append_unique_word(UserBuilder* d, Vec[char]* words, Key word) noexcept nogil:
    remove_word(words, word)
    append_word(d, words, word)


cdef void drop_rules(Vec[char]* rules, Key name) noexcept nogil:
    """Drop all rules about this command or its subcommands."""
    cdef Key text, found
    cdef bint again = True
    while again:
        again = False
        text = word_list_text(rules)
        while next_word(&text, &found):
            if found.size > name.size and memcmp(found.bytes + 1, name.bytes, name.size) == 0 and (
                    found.size == name.size + 1 or found.bytes[name.size + 1] == c"|"):
                rules.remove(<size_t>(found.bytes - rules.data) - 1, found.size + 1)
                again = True
                break


# ---------------------------------------------------------------------------------------------------------------- rules

cdef bint is_password_hash(Key text) noexcept nogil:
    cdef uint32_t i
    for i in range(text.size):
        if not (c"0" <= text.bytes[i] <= c"9" or c"a" <= text.bytes[i] <= c"f"):
            return False
    return text.size == <uint32_t>PASSWORD_HASH_CHARS


cdef const char* apply_password_rule(UserBuilder* d, Key rule) noexcept nogil:
    cdef char letters[PASSWORD_HASH_CHARS + 1]
    cdef Key word
    word.bytes = letters
    word.size = sizeof(letters)
    letters[0] = c"#"
    if rule.bytes[0] == c">" or rule.bytes[0] == c"<":
        sha256_hex(rule.bytes + 1, rule.size - 1, letters + 1)
    else:
        word.bytes = rule.bytes + 1
        word.size = rule.size - 1
        if not is_password_hash(word):
            return INVALID_HASH_ERROR
        memcpy(letters + 1, word.bytes, PASSWORD_HASH_CHARS)
        word.bytes = letters
        word.size = sizeof(letters)
    if rule.bytes[0] == c"<" or rule.bytes[0] == c"!":
        if remove_word(&d.passwords, word):
            return NULL
        return NO_SUCH_PASSWORD_ERROR
    if d.passwords.size > MAX_RULE_LIST_BYTES:
        return TOO_MANY_RULES_ERROR
    append_unique_word(d, &d.passwords, word)
    d.without_password = d.uses_configured_password = False
    return NULL


cdef const char* add_pattern(UserBuilder* d, Vec[char]* patterns, Key pattern, const char* all) noexcept nogil:
    cdef uint32_t i
    for i in range(pattern.size):
        if pattern.bytes[i] == c" " or pattern.bytes[i] == c"\n" or pattern.bytes[i] == 0:
            return SYNTAX_ERROR
    if patterns.size == 3 and patterns.data[2] == c"*" and not (pattern.size == 2 and pattern.bytes[1] == c"*"):
        return all
    if pattern.size == 2 and pattern.bytes[1] == c"*":
        patterns.clear()
    if patterns.size > MAX_RULE_LIST_BYTES:
        return TOO_MANY_RULES_ERROR
    append_unique_word(d, patterns, pattern)
    return NULL


cdef const char* apply_command_rule(UserBuilder* d, Key rule) noexcept nogil:
    cdef char lower[MAX_RULE_BYTES]
    cdef const Command* command
    cdef const Command* whole
    cdef Key words[2]
    cdef Key name
    cdef uint32_t i, size = rule.size
    if rule.size > MAX_RULE_BYTES or rule.size < 2:
        return UNKNOWN_NAME_ERROR
    for i in range(rule.size):
        lower[i] = rule.bytes[i] + 32 if c"A" <= rule.bytes[i] <= c"Z" else rule.bytes[i]
        if lower[i] == c" " or lower[i] == c"\n":
            return UNKNOWN_NAME_ERROR
        if lower[i] == c"|":
            size = min(size, i)
    rule.bytes = lower
    name.bytes = lower + 1
    name.size = rule.size - 1
    if is_keyword(name, b"@all"):
        d.rules.clear()
        append_word(d, &d.rules, rule)
        return NULL
    if name.bytes[0] == c"@":
        if find_category(name) < 0:
            return UNKNOWN_NAME_ERROR
    else:
        words[0].bytes = lower + 1
        words[0].size = size - 1
        whole = lookup_command(words, 1)
        if whole == NULL:
            return UNKNOWN_NAME_ERROR
        if size != rule.size:
            words[1].bytes = lower + size + 1
            words[1].size = rule.size - size - 1
            command = lookup_command(words, 2)
            if words[1].size == 0 or (command == whole and whole.run == NULL and not whole.flags & FLAG_SESSION):
                return UNKNOWN_NAME_ERROR
    if d.rules.size > MAX_RULE_LIST_BYTES:
        return TOO_MANY_RULES_ERROR
    drop_rules(&d.rules, name)
    append_word(d, &d.rules, rule)
    return NULL


cdef void user_builder_reset(UserBuilder* d) noexcept nogil:
    d.enabled = d.without_password = d.uses_configured_password = False
    d.passwords.clear()
    d.keys.clear()
    d.channels.clear()
    d.rules.clear()
    append_word(d, &d.rules, c_string_key(b"-@all"))


cdef const char* apply_keyword_rule(UserBuilder* d, Key rule) noexcept nogil:
    if is_keyword(rule, b"on") or is_keyword(rule, b"off"):
        d.enabled = is_keyword(rule, b"on")
    elif is_keyword(rule, b"nopass") or is_keyword(rule, b"resetpass"):
        d.passwords.clear()
        d.uses_configured_password = False
        d.without_password = is_keyword(rule, b"nopass")
    elif is_keyword(rule, b"setting") and is_default_user(d.name):
        d.passwords.clear()
        d.without_password = False
        d.uses_configured_password = True
    elif is_keyword(rule, b"allkeys"):
        return add_pattern(d, &d.keys, c_string_key(b"~*"), AFTER_ALL_KEYS_ERROR)
    elif is_keyword(rule, b"resetkeys"):
        d.keys.clear()
    elif is_keyword(rule, b"allchannels"):
        return add_pattern(d, &d.channels, c_string_key(b"&*"), AFTER_ALL_CHANNELS_ERROR)
    elif is_keyword(rule, b"resetchannels"):
        d.channels.clear()
    elif is_keyword(rule, b"allcommands"):
        return apply_command_rule(d, c_string_key(b"+@all"))
    elif is_keyword(rule, b"nocommands"):
        return apply_command_rule(d, c_string_key(b"-@all"))
    elif is_keyword(rule, b"reset"):
        user_builder_reset(d)
    elif not (is_keyword(rule, b"sanitize-payload") or is_keyword(rule, b"skip-sanitize-payload") or is_keyword(
            rule, b"clearselectors")):      # payloads are always checked, and there are no selectors
        return SYNTAX_ERROR
    return NULL


cdef const char* apply_rule(UserBuilder* d, Key rule) noexcept nogil:
    """Apply one ACL SETUSER rule to the user. Returns an error, or null."""
    cdef char mark
    if rule.size == 0:
        return NULL
    mark = rule.bytes[0]
    if mark == c">" or mark == c"<" or mark == c"#" or mark == c"!":
        return apply_password_rule(d, rule)
    if mark == c"%":
        if rule.size < 5 or not (
                rule.bytes[3] == c"~" and rule.bytes[1] | 32 == c"r" and rule.bytes[2] | 32 == c"w"):
            return READ_WRITE_KEYS_ERROR
        rule.bytes += 3
        rule.size -= 3
        mark = c"~"
    if mark == c"~":
        return add_pattern(d, &d.keys, rule, AFTER_ALL_KEYS_ERROR)
    if mark == c"&":
        return add_pattern(d, &d.channels, rule, AFTER_ALL_CHANNELS_ERROR)
    if mark == c"+" or mark == c"-":
        return apply_command_rule(d, rule)
    return NO_SELECTORS_ERROR if mark == c"(" else apply_keyword_rule(d, rule)


# ------------------------------------------------------------------------------------------------------------- the text

cdef void user_builder_init(UserBuilder* d, Key text, Key name) noexcept nogil:
    """Start editing an existing or new user."""
    cdef Key line = find_user_line(text, name), word
    memset(d, 0, sizeof(UserBuilder))
    d.name = name
    if line.size == 0:
        user_builder_reset(d)
        if is_default_user(name):
            apply_rule(d, c_string_key(b"on"))
            apply_rule(d, c_string_key(b"setting"))
            apply_rule(d, c_string_key(b"allkeys"))
            apply_rule(d, c_string_key(b"allchannels"))
            apply_rule(d, c_string_key(b"allcommands"))
        return
    next_word(&line, &word)
    next_word(&line, &word)
    while next_word(&line, &word):
        apply_rule(d, word)


cdef void user_builder_release(UserBuilder* d) noexcept nogil:
    d.passwords.release()
    d.keys.release()
    d.channels.release()
    d.rules.release()


cdef void put_user_line(UserBuilder* d, Vec[char]* text) noexcept nogil:
    cdef Vec[char]* parts[4]
    cdef Key words
    cdef int i
    parts[0], parts[1], parts[2], parts[3] = &d.passwords, &d.keys, &d.channels, &d.rules
    append_word(d, text, c_string_key(b"user"))
    if not d.out_of_memory:
        text.remove(text.size - 5, 1)       # the space before the first word
    append_word(d, text, d.name)
    append_word(d, text, c_string_key(b"on" if d.enabled else b"off"))
    if d.without_password:
        append_word(d, text, c_string_key(b"nopass"))
    if d.uses_configured_password:
        append_word(d, text, c_string_key(b"setting"))
    for i in range(4):
        words = word_list_text(parts[i])
        if words.size:
            append_word(d, text, words)
    d.out_of_memory = d.out_of_memory or not text.push(c"\n")


cdef bint name_precedes(Key name, Key other) noexcept nogil:
    cdef int order = memcmp(name.bytes, other.bytes, min(name.size, other.size))
    return order < 0 or (order == 0 and name.size < other.size)


cdef void rewrite_user_lines(UserBuilder* d, Key text, bint is_there, Vec[char]* into) noexcept nogil:
    """Rewrite all lines in name order, with this user changed or removed."""
    cdef Key line, name
    cdef bint written = not is_there
    while next_line(&text, &line):
        name = parse_user_name(line)
        if not written and not name_precedes(name, d.name):
            put_user_line(d, into)
            written = True
        if name.size == d.name.size and memcmp(name.bytes, d.name.bytes, name.size) == 0:
            continue
        if not (into.append(line.bytes, line.size) and into.push(c"\n")):
            d.out_of_memory = True
            return
    if not written:
        put_user_line(d, into)


cdef bint store_users(Call* c, const Vec[char]* text) noexcept nogil:
    cdef Key value = c_string_key(b"")
    if text.size:
        value.bytes = text.data
        value.size = <uint32_t>text.size
    if text.size > MAX_USERS_TEXT_BYTES:
        reply_error(c, b"ERR the rules of all users together are too long")
        return False
    return record_write_result(c, put_string(&c.store.head, INTERNAL_DATABASE, c_string_key(b"users"), 0, value))


# ---------------------------------------------------------------------------------------------------------- the commands

cdef bint is_valid_user_name(Key name) noexcept nogil:
    cdef uint32_t i
    for i in range(name.size):
        if name.bytes[i] == c" " or name.bytes[i] == c"\n" or name.bytes[i] == 0:
            return False
    return name.size != 0


cdef void set_user(Call* c) noexcept nogil:
    cdef char text[512]
    cdef Vec[char] lines
    cdef uint64_t version
    cdef UserBuilder d
    cdef Key users = read_user_lines(c.base, c.root, &version)
    cdef const char* wrong = NULL
    cdef uint32_t i
    if not is_valid_user_name(c.arguments[1]):
        reply_error(c, b"ERR Usernames can't contain spaces or null characters")
        return
    user_builder_init(&d, users, c.arguments[1])
    for i in range(2, c.count):
        wrong = apply_rule(&d, c.arguments[i])
        if wrong != NULL:
            snprintf(
                text, sizeof(text), b"ERR Error in ACL SETUSER modifier '%.*s': %s",
                <int>min(c.arguments[i].size, <uint32_t>128), c.arguments[i].bytes, wrong)
            reply_error(c, text)
            break
    if wrong == NULL:
        memset(&lines, 0, sizeof(lines))
        rewrite_user_lines(&d, users, True, &lines)
        if d.out_of_memory:
            reply_error(c, b"ERR no memory for another user")
        elif store_users(c, &lines):
            reply_ok(c)
        lines.release()
    user_builder_release(&d)


cdef void drop_users(Call* c) noexcept nogil:
    cdef Vec[char] lines
    cdef uint64_t version
    cdef int64_t gone = 0
    cdef UserBuilder d
    cdef Key users
    cdef uint32_t i
    for i in range(1, c.count):
        if is_default_user(c.arguments[i]):
            reply_error(c, b"ERR The 'default' user cannot be removed")
            return
    memset(&d, 0, sizeof(d))
    for i in range(1, c.count):
        users = read_user_lines(c.base, c.root, &version)
        if find_user_line(users, c.arguments[i]).size == 0:
            continue
        memset(&lines, 0, sizeof(lines))
        d.name = c.arguments[i]
        rewrite_user_lines(&d, users, False, &lines)
        if d.out_of_memory or not store_users(c, &lines):
            lines.release()
            if d.out_of_memory:
                c.store_full = True
            return
        lines.release()
        gone += 1
    reply_integer(c, gone)


declare(b"tenure.user", set_user, -2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0,
        GROUP_SERVER, b"7.0.0", b"What ACL SETUSER does.")
declare(b"tenure.users.gone", drop_users, -2, FLAG_WRITE | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER,
        b"7.0.0", b"What ACL DELUSER does.")
