"""Parses the stored lines of ACL users, and checks passwords and permissions against them."""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcmp, memset, strcmp, strlen, strncmp

from tenure._core.compiled cimport sha256_hex
from tenure._core.literals cimport c_string_starts_with
from tenure._redis.compiled cimport KeyPositions, find_key_positions, is_keyword, lookup_command, pattern_matches
from tenure._store.state.compiled cimport key_find, value_bytes
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item


cdef inline Key c_string_key(const char* text) noexcept nogil:
    cdef Key key
    key.bytes = text
    key.size = <uint32_t>strlen(text)
    return key


cdef Key read_user_lines(const char* base, const Root* root, uint64_t* version) noexcept nogil:
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, c_string_key(b"users"))
    version[0] = 0
    if item == NULL:
        return c_string_key(b"")
    version[0] = item.birth
    return value_bytes(base, item)


cdef inline bint next_part(Key* text, Key* part, char end) noexcept nogil:
    cdef uint32_t i = 0
    part.bytes = text.bytes
    while i < text.size and text.bytes[i] != end:
        i += 1
    part.size = i
    i = min(i + 1, text.size)
    text.bytes += i
    text.size -= i
    return part.size != 0


cdef bint next_line(Key* text, Key* line) noexcept nogil:
    return next_part(text, line, c"\n")


cdef bint next_word(Key* line, Key* word) noexcept nogil:
    return next_part(line, word, c" ")


cdef Key parse_user_name(Key line) noexcept nogil:
    cdef Key word
    next_word(&line, &word)             # "user"
    next_word(&line, &word)
    return word


cdef Key find_user_line(Key text, Key name) noexcept nogil:
    cdef Key line, found
    while next_line(&text, &line):
        found = parse_user_name(line)
        if found.size == name.size and memcmp(found.bytes, name.bytes, name.size) == 0:
            return line
    return c_string_key(b"")


cdef bint line_is_unrestricted(Key line) noexcept nogil:
    cdef Key end = c_string_key(b" ~* &* +@all")   # the rules come last, so this is the only one
    return line.size > end.size and memcmp(line.bytes + line.size - end.size, end.bytes, end.size) == 0


# ------------------------------------------------------------------------------------------------------------- reading

cdef UserRule parse_rule(Key word) noexcept nogil:
    """Parse a rule that begins with + or -. It was validated when it was stored."""
    cdef UserRule rule
    cdef Key name
    memset(&rule, 0, sizeof(rule))
    rule.is_allow = word.bytes[0] == c"+"
    rule.category = -1
    name.bytes = word.bytes + 1
    name.size = word.size - 1
    if is_keyword(name, b"@all"):
        return rule
    if name.size and name.bytes[0] == c"@":
        rule.category = find_category(name)
        rule.is_unknown = rule.category < 0
        return rule
    rule.first_argument = name
    next_part(&rule.first_argument, &name, c"|")
    rule.command = lookup_command(&name, 1)
    rule.is_unknown = rule.command == NULL
    return rule


cdef inline Key without_first_byte(Key word) noexcept nogil:
    word.bytes += 1
    word.size -= 1
    return word


cdef bint parse_user_word(User* u, Key word) noexcept nogil:
    cdef char mark = word.bytes[0]
    cdef UserRule rule
    if mark == c"#":
        return u.passwords.push(without_first_byte(word))
    if mark == c"~":
        u.all_keys = u.all_keys or (word.size == 2 and word.bytes[1] == c"*")
        return u.keys.push(without_first_byte(word))
    if mark == c"&":
        u.all_channels = u.all_channels or (word.size == 2 and word.bytes[1] == c"*")
        return u.channels.push(without_first_byte(word))
    if mark == c"+" or mark == c"-":
        rule = parse_rule(word)
        return rule.is_unknown or u.rules.push(rule)
    u.enabled = u.enabled or is_keyword(word, b"on")
    u.without_password = u.without_password or is_keyword(word, b"nopass")
    u.uses_configured_password = u.uses_configured_password or is_keyword(word, b"setting")
    return True


cdef bint user_read(User* u, Key line) noexcept nogil:
    cdef Key word
    cdef bint enough = True
    u.passwords.clear()
    u.keys.clear()
    u.channels.clear()
    u.rules.clear()
    u.enabled = u.without_password = u.uses_configured_password = u.all_keys = u.all_channels = False
    if not u.line.assign(line.bytes, line.size):
        return False
    line.bytes = u.line.data
    u.name = parse_user_name(line)
    next_word(&line, &word)
    next_word(&line, &word)
    while next_word(&line, &word):
        enough = enough and parse_user_word(u, word)
    u.unrestricted = u.all_keys and u.all_channels and u.rules.size == 1 and u.rules.data[0].is_allow and (
        u.rules.data[0].command == NULL and u.rules.data[0].category < 0)
    return enough


cdef void user_release(User* u) noexcept nogil:
    u.passwords.release()
    u.keys.release()
    u.channels.release()
    u.rules.release()
    u.line.release()


# ------------------------------------------------------------------------------------------------------------ checking

cdef bint user_has_password(const User* u, Key password) noexcept nogil:
    cdef char letters[PASSWORD_HASH_CHARS]
    cdef uint32_t difference, i
    cdef bint found = False
    cdef size_t k
    sha256_hex(password.bytes, password.size, letters)
    for k in range(u.passwords.size):
        difference = u.passwords.data[k].size ^ <uint32_t>PASSWORD_HASH_CHARS
        for i in range(min(u.passwords.data[k].size, <uint32_t>PASSWORD_HASH_CHARS)):
            difference |= <uint32_t>(<unsigned char>letters[i] ^ <unsigned char>u.passwords.data[k].bytes[i])
        found = found or difference == 0
    return found


cdef bint is_admin_subcommand(const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    """Whether a CLIENT subcommand is restricted to operators. All of them share one row of the table."""
    return strcmp(command.name, b"client") == 0 and count > 1 and (
        is_keyword(arguments[1], b"kill") or is_keyword(arguments[1], b"list") or is_keyword(arguments[1], b"pause")
        or is_keyword(arguments[1], b"unpause") or is_keyword(arguments[1], b"unblock")
        or is_keyword(arguments[1], b"no-evict"))


cdef bint is_admin_category(int32_t category) noexcept nogil:
    return category == find_category(c_string_key(b"@admin")) or category == find_category(c_string_key(b"@dangerous"))


cdef bint rule_matches(const UserRule* rule, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef size_t size
    if rule.category >= 0:
        return category_contains(rule.category, command) or (
            is_admin_subcommand(command, arguments, count) and is_admin_category(rule.category))
    if rule.command == NULL:
        return True
    size = strlen(rule.command.name)
    if strncmp(command.name, rule.command.name, size) != 0 or (command.name[size] != 0 and command.name[size] != c"|"):
        return False
    return rule.first_argument.size == 0 or (
        count > 1 and arguments[1].size == rule.first_argument.size and equals_ignore_case(arguments[1], rule.first_argument))


cdef inline bint equals_ignore_case(Key one, Key other) noexcept nogil:
    cdef uint32_t i
    for i in range(one.size):
        if (one.bytes[i] | 32 if c"A" <= one.bytes[i] <= c"Z" else one.bytes[i]) != (
                other.bytes[i] | 32 if c"A" <= other.bytes[i] <= c"Z" else other.bytes[i]):
            return False
    return True


cdef bint may_run(const User* u, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef size_t i = u.rules.size
    while i:
        i -= 1
        if rule_matches(&u.rules.data[i], command, arguments, count):
            return u.rules.data[i].is_allow
    return False


cdef bint matches_any(const Vec[Key]* patterns, Key text, bint exactly) noexcept nogil:
    cdef size_t i
    for i in range(patterns.size):
        if patterns.data[i].size == text.size and memcmp(patterns.data[i].bytes, text.bytes, text.size) == 0:
            return True
        if not exactly and pattern_matches(patterns.data[i], text):
            return True
    return False


cdef bint may_read_any_key(const Key* arguments, uint32_t count) noexcept nogil:
    """Whether the arguments of SORT have a BY or GET pattern, which can read any key."""
    cdef uint32_t i
    for i in range(2, count - 1):
        if is_keyword(arguments[i], b"by") and memchr(arguments[i + 1].bytes, c"*", arguments[i + 1].size) != NULL:
            return True
        if is_keyword(arguments[i], b"get") and not is_keyword(arguments[i + 1], b"#"):
            return True
    return False


cdef bint user_may_subscribe(const User* u, Key name, bint is_pattern) noexcept nogil:
    return u.all_channels or matches_any(&u.channels, name, is_pattern)


cdef void format_refusal(Refusal why, const Command* command, char* into) noexcept nogil:
    if why == REFUSED_COMMAND:
        snprintf(into, REFUSAL_BYTES, b"NOPERM this user has no permissions to run the '%s' command", command.name)
    elif why == REFUSED_PATTERN:
        snprintf(into, REFUSAL_BYTES, b"ERR BY option of SORT denied due to insufficient ACL permissions.")
    else:
        snprintf(
            into, REFUSAL_BYTES, b"NOPERM this user has no permissions to access one of the %s used as arguments",
            b"channels" if why == REFUSED_CHANNEL else b"keys")


cdef Refusal check_permission(
        const User* u, const Command* command, const Key* arguments, uint32_t count, uint32_t* at) noexcept nogil:
    cdef bint is_pattern = strcmp(command.name, b"psubscribe") == 0
    cdef bint is_subscribe = is_pattern or strcmp(command.name, b"subscribe") == 0 or strcmp(command.name, b"ssubscribe") == 0
    cdef bint is_publish = strcmp(command.name, b"publish") == 0 or strcmp(command.name, b"spublish") == 0
    cdef KeyPositions positions
    cdef uint32_t i
    at[0] = 0
    if u.unrestricted:
        return ALLOWED
    # the nested requests of tenure's own clients are not inspected
    if c_string_starts_with(command.name, b"tenure.") or not may_run(u, command, arguments, count):
        return REFUSED_COMMAND
    if is_subscribe or is_publish:
        for i in range(1, 2 if is_publish else count):
            at[0] = i
            if not user_may_subscribe(u, arguments[i], is_pattern):
                return REFUSED_CHANNEL
        return ALLOWED
    if u.all_keys:
        return ALLOWED
    positions = find_key_positions(command, arguments, count)
    i = positions.first
    while i < positions.end:
        at[0] = i
        if not matches_any(&u.keys, arguments[i], False):
            return REFUSED_KEY
        i += positions.step
    at[0] = positions.extra
    if positions.extra and not matches_any(&u.keys, arguments[positions.extra], False):
        return REFUSED_KEY
    return REFUSED_PATTERN if c_string_starts_with(command.name, b"sort") and may_read_any_key(arguments, count) else ALLOWED
