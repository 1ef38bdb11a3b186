"""ACL SETUSER and ACL DELUSER: atomic writes that change the user lines described in `users.pxd`.

The member that a client is connected to forwards them as the internal commands `tenure.user` and `tenure.users.gone`.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, memset

from tenure._core.compiled cimport sha256_text
from tenure._core.literals cimport equals_literal
from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_GROWS, FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_SESSION, FLAG_WRITE, GROUP_SERVER, Call, Command, changed,
    command_of, declare, is_word, reply_error, reply_integer, reply_ok,
)
from tenure._store.state.compiled cimport put_string
from tenure._store.tree.compiled cimport OWN_DATABASE, Key

cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* part, size_t part_size) noexcept

cdef enum:
    MAX_TEXT = 1 << 20         # the size limit of all user lines together
    MAX_RULE = 1 << 12
    # The limit for one user's patterns, and for its rules, because each is compared with all others.
    MAX_PATTERNS = 1 << 14

cdef struct Draft:
    # A user that is being edited. In each list below, every word is preceded by a space.
    Key name
    bint on
    bint without_password
    bint by_setting
    Vec[char] passwords
    Vec[char] keys
    Vec[char] channels
    Vec[char] rules
    bint lost                   # an allocation failed

cdef const char* UNKNOWN = b"Unknown command or category name in ACL"
cdef const char* SYNTAX = b"Syntax error"
cdef const char* NO_HASH = b"The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
cdef const char* NO_PASSWORD = b"The password you are trying to remove from the user does not exist"
cdef const char* ALL_KEYS = (
    b"Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try "
    b"'resetkeys' to start with an empty list of patterns")
cdef const char* ALL_CHANNELS = (
    b"Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try "
    b"'resetchannels' to start with an empty list of channels")
cdef const char* BOTH_WAYS = b"Permissions to only read, or only write, a key are not supported here"
cdef const char* TOO_MANY = b"Too many of them for one user"
cdef const char* NO_SELECTORS = b"Selectors are not supported here"


cdef inline bint is_default(Key name) noexcept nogil:
    return equals_literal(name.bytes, name.size, b"default")


# -------------------------------------------------------------------------------------------------------- lists of words

cdef void put(Draft* d, Vec[char]* words, Key word) noexcept nogil:
    d.lost = d.lost or not (words.push(c" ") and words.append(word.bytes, word.size))


cdef inline Key text_of(const Vec[char]* words) noexcept nogil:
    """Return a list of words as text, without its leading space."""
    cdef Key text
    text.bytes = words.data + 1
    text.size = <uint32_t>(words.size - 1) if words.size else 0
    return text


cdef bint drop(Vec[char]* words, Key word) noexcept nogil:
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


cdef void put_deduplicated(Draft* d, Vec[char]* words, Key word) noexcept nogil:
    drop(words, word)
    put(d, words, word)


cdef void drop_rules(Vec[char]* rules, Key name) noexcept nogil:
    """Drop all rules about this command or its subcommands."""
    cdef Key text, found
    cdef bint again = True
    while again:
        again = False
        text = text_of(rules)
        while next_word(&text, &found):
            if found.size > name.size and memcmp(found.bytes + 1, name.bytes, name.size) == 0 and (
                    found.size == name.size + 1 or found.bytes[name.size + 1] == c"|"):
                rules.remove(<size_t>(found.bytes - rules.data) - 1, found.size + 1)
                again = True
                break


# ---------------------------------------------------------------------------------------------------------------- rules

cdef bint is_hash(Key text) noexcept nogil:
    cdef uint32_t i
    for i in range(text.size):
        if not (c"0" <= text.bytes[i] <= c"9" or c"a" <= text.bytes[i] <= c"f"):
            return False
    return text.size == <uint32_t>PASSWORD_LETTERS


cdef const char* set_password(Draft* d, Key rule) noexcept nogil:
    cdef char letters[PASSWORD_LETTERS + 1]
    cdef Key word
    word.bytes = letters
    word.size = sizeof(letters)
    letters[0] = c"#"
    if rule.bytes[0] == c">" or rule.bytes[0] == c"<":
        sha256_text(rule.bytes + 1, rule.size - 1, letters + 1)
    else:
        word.bytes = rule.bytes + 1
        word.size = rule.size - 1
        if not is_hash(word):
            return NO_HASH
        memcpy(letters + 1, word.bytes, PASSWORD_LETTERS)
        word.bytes = letters
        word.size = sizeof(letters)
    if rule.bytes[0] == c"<" or rule.bytes[0] == c"!":
        if drop(&d.passwords, word):
            return NULL
        return NO_PASSWORD
    if d.passwords.size > MAX_PATTERNS:
        return TOO_MANY
    put_deduplicated(d, &d.passwords, word)
    d.without_password = d.by_setting = False
    return NULL


cdef const char* add_pattern(Draft* d, Vec[char]* patterns, Key pattern, const char* all) noexcept nogil:
    cdef uint32_t i
    for i in range(pattern.size):
        if pattern.bytes[i] == c" " or pattern.bytes[i] == c"\n" or pattern.bytes[i] == 0:
            return SYNTAX
    if patterns.size == 3 and patterns.data[2] == c"*" and not (pattern.size == 2 and pattern.bytes[1] == c"*"):
        return all
    if pattern.size == 2 and pattern.bytes[1] == c"*":
        patterns.clear()
    if patterns.size > MAX_PATTERNS:
        return TOO_MANY
    put_deduplicated(d, patterns, pattern)
    return NULL


cdef const char* set_rule(Draft* d, Key rule) noexcept nogil:
    cdef char lower[MAX_RULE]
    cdef const Command* command
    cdef const Command* whole
    cdef Key words[2]
    cdef Key name
    cdef uint32_t i, size = rule.size
    if rule.size > MAX_RULE or rule.size < 2:
        return UNKNOWN
    for i in range(rule.size):
        lower[i] = rule.bytes[i] + 32 if c"A" <= rule.bytes[i] <= c"Z" else rule.bytes[i]
        if lower[i] == c" " or lower[i] == c"\n":
            return UNKNOWN
        if lower[i] == c"|":
            size = min(size, i)
    rule.bytes = lower
    name.bytes = lower + 1
    name.size = rule.size - 1
    if is_word(name, b"@all"):
        d.rules.clear()
        put(d, &d.rules, rule)
        return NULL
    if name.bytes[0] == c"@":
        if category_of(name) < 0:
            return UNKNOWN
    else:
        words[0].bytes = lower + 1
        words[0].size = size - 1
        whole = command_of(words, 1)
        if whole == NULL:
            return UNKNOWN
        if size != rule.size:
            words[1].bytes = lower + size + 1
            words[1].size = rule.size - size - 1
            command = command_of(words, 2)
            if words[1].size == 0 or (command == whole and whole.run == NULL and not whole.flags & FLAG_SESSION):
                return UNKNOWN
    if d.rules.size > MAX_PATTERNS:
        return TOO_MANY
    drop_rules(&d.rules, name)
    put(d, &d.rules, rule)
    return NULL


cdef void reset(Draft* d) noexcept nogil:
    d.on = d.without_password = d.by_setting = False
    d.passwords.clear()
    d.keys.clear()
    d.channels.clear()
    d.rules.clear()
    put(d, &d.rules, key_from(b"-@all"))


cdef const char* change_word(Draft* d, Key rule) noexcept nogil:
    if is_word(rule, b"on") or is_word(rule, b"off"):
        d.on = is_word(rule, b"on")
    elif is_word(rule, b"nopass") or is_word(rule, b"resetpass"):
        d.passwords.clear()
        d.by_setting = False
        d.without_password = is_word(rule, b"nopass")
    elif is_word(rule, b"setting") and is_default(d.name):
        d.passwords.clear()
        d.without_password = False
        d.by_setting = True
    elif is_word(rule, b"allkeys"):
        return add_pattern(d, &d.keys, key_from(b"~*"), ALL_KEYS)
    elif is_word(rule, b"resetkeys"):
        d.keys.clear()
    elif is_word(rule, b"allchannels"):
        return add_pattern(d, &d.channels, key_from(b"&*"), ALL_CHANNELS)
    elif is_word(rule, b"resetchannels"):
        d.channels.clear()
    elif is_word(rule, b"allcommands"):
        return set_rule(d, key_from(b"+@all"))
    elif is_word(rule, b"nocommands"):
        return set_rule(d, key_from(b"-@all"))
    elif is_word(rule, b"reset"):
        reset(d)
    elif not (is_word(rule, b"sanitize-payload") or is_word(rule, b"skip-sanitize-payload") or is_word(
            rule, b"clearselectors")):      # payloads are always checked, and there are no selectors
        return SYNTAX
    return NULL


cdef const char* change(Draft* d, Key rule) noexcept nogil:
    """Apply one ACL SETUSER rule to the user. Returns an error, or null."""
    cdef char mark
    if rule.size == 0:
        return NULL
    mark = rule.bytes[0]
    if mark == c">" or mark == c"<" or mark == c"#" or mark == c"!":
        return set_password(d, rule)
    if mark == c"%":
        if rule.size < 5 or not (
                rule.bytes[3] == c"~" and rule.bytes[1] | 32 == c"r" and rule.bytes[2] | 32 == c"w"):
            return BOTH_WAYS
        rule.bytes += 3
        rule.size -= 3
        mark = c"~"
    if mark == c"~":
        return add_pattern(d, &d.keys, rule, ALL_KEYS)
    if mark == c"&":
        return add_pattern(d, &d.channels, rule, ALL_CHANNELS)
    if mark == c"+" or mark == c"-":
        return set_rule(d, rule)
    return NO_SELECTORS if mark == c"(" else change_word(d, rule)


# ------------------------------------------------------------------------------------------------------------- the text

cdef void open_draft(Draft* d, Key text, Key name) noexcept nogil:
    """Start editing an existing or new user."""
    cdef Key line = line_of(text, name), word
    memset(d, 0, sizeof(Draft))
    d.name = name
    if line.size == 0:
        reset(d)
        if is_default(name):
            change(d, key_from(b"on"))
            change(d, key_from(b"setting"))
            change(d, key_from(b"allkeys"))
            change(d, key_from(b"allchannels"))
            change(d, key_from(b"allcommands"))
        return
    next_word(&line, &word)
    next_word(&line, &word)
    while next_word(&line, &word):
        change(d, word)


cdef void release_draft(Draft* d) noexcept nogil:
    d.passwords.release()
    d.keys.release()
    d.channels.release()
    d.rules.release()


cdef void put_line(Draft* d, Vec[char]* text) noexcept nogil:
    cdef Vec[char]* parts[4]
    cdef Key words
    cdef int i
    parts[0], parts[1], parts[2], parts[3] = &d.passwords, &d.keys, &d.channels, &d.rules
    put(d, text, key_from(b"user"))
    if not d.lost:
        text.remove(text.size - 5, 1)       # the space before the first word
    put(d, text, d.name)
    put(d, text, key_from(b"on" if d.on else b"off"))
    if d.without_password:
        put(d, text, key_from(b"nopass"))
    if d.by_setting:
        put(d, text, key_from(b"setting"))
    for i in range(4):
        words = text_of(parts[i])
        if words.size:
            put(d, text, words)
    d.lost = d.lost or not text.push(c"\n")


cdef bint is_below(Key name, Key other) noexcept nogil:
    cdef int order = memcmp(name.bytes, other.bytes, min(name.size, other.size))
    return order < 0 or (order == 0 and name.size < other.size)


cdef void rewrite(Draft* d, Key text, bint is_there, Vec[char]* into) noexcept nogil:
    """Rewrite all lines in name order, with this user changed or removed."""
    cdef Key line, name
    cdef bint written = not is_there
    while next_line(&text, &line):
        name = name_in(line)
        if not written and not is_below(name, d.name):
            put_line(d, into)
            written = True
        if name.size == d.name.size and memcmp(name.bytes, d.name.bytes, name.size) == 0:
            continue
        if not (into.append(line.bytes, line.size) and into.push(c"\n")):
            d.lost = True
            return
    if not written:
        put_line(d, into)


cdef bint keep(Call* c, const Vec[char]* text) noexcept nogil:
    cdef Key value = key_from(b"")
    if text.size:
        value.bytes = text.data
        value.size = <uint32_t>text.size
    if text.size > MAX_TEXT:
        reply_error(c, b"ERR the rules of all users together are too long")
        return False
    return changed(c, put_string(&c.store.head, OWN_DATABASE, key_from(b"users"), 0, value))


# ---------------------------------------------------------------------------------------------------------- the commands

cdef bint is_name(Key name) noexcept nogil:
    cdef uint32_t i
    for i in range(name.size):
        if name.bytes[i] == c" " or name.bytes[i] == c"\n" or name.bytes[i] == 0:
            return False
    return name.size != 0


cdef void set_user(Call* c) noexcept nogil:
    cdef char text[512]
    cdef Vec[char] lines
    cdef uint64_t version
    cdef Draft d
    cdef Key users = users_in(c.base, c.root, &version)
    cdef const char* wrong = NULL
    cdef uint32_t i
    if not is_name(c.arguments[1]):
        reply_error(c, b"ERR Usernames can't contain spaces or null characters")
        return
    open_draft(&d, users, c.arguments[1])
    for i in range(2, c.count):
        wrong = change(&d, c.arguments[i])
        if wrong != NULL:
            snprintf(
                text, sizeof(text), b"ERR Error in ACL SETUSER modifier '%.*s': %s",
                <int>min(c.arguments[i].size, <uint32_t>128), c.arguments[i].bytes, wrong)
            reply_error(c, text)
            break
    if wrong == NULL:
        memset(&lines, 0, sizeof(lines))
        rewrite(&d, users, True, &lines)
        if d.lost:
            reply_error(c, b"ERR no memory for another user")
        elif keep(c, &lines):
            reply_ok(c)
        lines.release()
    release_draft(&d)


cdef void drop_users(Call* c) noexcept nogil:
    cdef Vec[char] lines
    cdef uint64_t version
    cdef int64_t gone = 0
    cdef Draft d
    cdef Key users
    cdef uint32_t i
    for i in range(1, c.count):
        if is_default(c.arguments[i]):
            reply_error(c, b"ERR The 'default' user cannot be removed")
            return
    memset(&d, 0, sizeof(d))
    for i in range(1, c.count):
        users = users_in(c.base, c.root, &version)
        if line_of(users, c.arguments[i]).size == 0:
            continue
        memset(&lines, 0, sizeof(lines))
        d.name = c.arguments[i]
        rewrite(&d, users, False, &lines)
        if d.lost or not keep(c, &lines):
            lines.release()
            if d.lost:
                c.full = True
            return
        lines.release()
        gone += 1
    reply_integer(c, gone)


declare(b"tenure.user", set_user, -2, FLAG_WRITE | FLAG_GROWS | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0,
        GROUP_SERVER, b"7.0.0", b"What ACL SETUSER does.")
declare(b"tenure.users.gone", drop_users, -2, FLAG_WRITE | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER,
        b"7.0.0", b"What ACL DELUSER does.")
