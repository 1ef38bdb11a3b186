"""Builds the replies of COMMAND from the command table. Subcommands are nested in their command's row, as in Redis."""

from libc.stdint cimport int32_t, uint32_t
from libc.string cimport strlen, strncmp

from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_bulk, emit_integer, emit_map, emit_nil, emit_set, emit_simple
from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_BLOCKING, FLAG_FAST, FLAG_GROWS, FLAG_MOVABLE_KEYS, FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_PUBSUB,
    FLAG_READ, FLAG_WHILE_PAUSED, FLAG_WRITE, GROUPS, Command, KeyPositions, arity_fits, command_at, command_of,
    commands_count, keys_of, pattern_fits, row_in,
)
from tenure._redis.connections.state.compiled cimport bulk_text, error, is_word, text_key, unknown_subcommand, wrong_arity
from tenure._redis.users.compiled cimport CATEGORIES, category_has, category_name, category_of
from tenure._store.state.compiled cimport Share
from tenure._store.tree.compiled cimport Key

cdef enum:
    FLAGS = 11
    PATTERN_BYTES = 4096
    MAX_NAMES = 10_000          # per request, because a short name may have a description of several KiB

cdef uint32_t flag_bits[FLAGS]
cdef const char* flag_names[FLAGS]
flag_bits[0], flag_names[0] = FLAG_WRITE, b"write"
flag_bits[1], flag_names[1] = FLAG_READ, b"readonly"
flag_bits[2], flag_names[2] = FLAG_GROWS, b"denyoom"
flag_bits[3], flag_names[3] = FLAG_ADMIN, b"admin"
flag_bits[4], flag_names[4] = FLAG_PUBSUB, b"pubsub"
flag_bits[5], flag_names[5] = FLAG_NO_SCRIPT, b"noscript"
flag_bits[6], flag_names[6] = FLAG_BLOCKING, b"blocking"
flag_bits[7], flag_names[7] = FLAG_FAST, b"fast"
flag_bits[8], flag_names[8] = FLAG_NO_MULTI, b"no_multi"
flag_bits[9], flag_names[9] = FLAG_MOVABLE_KEYS, b"movablekeys"
flag_bits[10], flag_names[10] = FLAG_WHILE_PAUSED, b"allow_busy"

cdef const char* group_names[GROUPS]
group_names[0] = b"generic"
group_names[1] = b"string"
group_names[2] = b"bitmap"
group_names[3] = b"hash"
group_names[4] = b"list"
group_names[5] = b"set"
group_names[6] = b"sorted-set"
group_names[7] = b"stream"
group_names[8] = b"hyperloglog"
group_names[9] = b"geo"
group_names[10] = b"pubsub"
group_names[11] = b"transactions"
group_names[12] = b"scripting"
group_names[13] = b"connection"
group_names[14] = b"server"
group_names[15] = b"cluster"


cdef inline bint is_named_inside(const char* name, const Command* container) noexcept nogil:
    cdef size_t size = strlen(container.name)
    return strncmp(name, container.name, size) == 0 and name[size] == c"|"


cdef inline bint is_inside(const Command* command, const Command* container) noexcept nogil:
    return is_named_inside(command.name, container)


cdef inline bint is_subcommand(const Command* command) noexcept nogil:
    cdef const char* at = command.name
    while at[0] != 0 and at[0] != c"|":
        at += 1
    return at[0] != 0


cdef uint32_t count_inside(const Command* container) noexcept nogil:
    cdef uint32_t found = 0, i
    for i in range(commands_count()):
        found += is_inside(command_at(i), container)
    return found


cdef uint32_t count_commands() noexcept nogil:
    cdef uint32_t found = 0, i
    for i in range(commands_count()):
        found += not is_subcommand(command_at(i))
    return found


cdef bint put_command_flags(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t count = 0, i
    cdef bint enough
    for i in range(<uint32_t>FLAGS):
        count += (command.flags & flag_bits[i]) != 0
    enough = emit_set(out, count, protocol)
    for i in range(<uint32_t>FLAGS):
        if command.flags & flag_bits[i]:
            enough = enough and emit_simple(out, flag_names[i])
    return enough


cdef bint put_categories(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t count = 0
    cdef int32_t i
    cdef bint enough
    for i in range(<int32_t>CATEGORIES):
        count += category_has(i, command)
    enough = emit_set(out, count, protocol)
    for i in range(<int32_t>CATEGORIES):
        if category_has(i, command):
            enough = enough and emit_simple(out, category_name(i))
    return enough


cdef bint put_tips(Vec[char]* out, const Command* command, int32_t protocol, Share share) noexcept nogil:
    """Append the command's routing tips. Only cluster clients use tips, so a store with one group reports none."""
    cdef const RoutingTips* tips = tips_of(command.name) if share.count else NULL
    if tips == NULL:
        return emit_set(out, 0, protocol)
    return emit_set(out, 1 + (tips.response != NULL), protocol) and bulk_text(out, tips.request) and (
        tips.response == NULL or bulk_text(out, tips.response))


cdef bint put_row(Vec[char]* out, const Command* command, int32_t protocol, Share share) noexcept nogil:
    return (
        emit_array(out, 10)
        and bulk_text(out, command.name) and emit_integer(out, command.arity) and put_command_flags(out, command, protocol)
        and emit_integer(out, command.first_key) and emit_integer(out, command.last_key)
        and emit_integer(out, command.key_step) and put_categories(out, command, protocol)
        and put_tips(out, command, protocol, share)
        and emit_set(out, 0, protocol)         # key specifications: the three key positions are enough
    )


cdef const RoutingTips* next_without_row(const Command* container, Share share, uint32_t* cursor) noexcept nogil:
    """Find the container's next subcommand that has tips, but no row in the table. Returns null at the end."""
    cdef const RoutingTips* tips
    while share.count and tips_at(cursor[0]) != NULL:
        tips = tips_at(cursor[0])
        cursor[0] += 1
        if tips.arity and is_named_inside(tips.name, container):
            return tips
    return NULL


cdef bint put_command_info(Vec[char]* out, const Command* command, int32_t protocol, Share share) noexcept nogil:
    cdef uint32_t i, cursor = 0, without_row = 0
    cdef const RoutingTips* tips
    cdef Command row
    cdef bint enough = put_row(out, row_in(share, command, &row), protocol, share)
    while next_without_row(command, share, &cursor) != NULL:
        without_row += 1
    enough = enough and emit_array(out, count_inside(command) + without_row)
    cursor = 0
    for _ in range(without_row):
        tips = next_without_row(command, share, &cursor)
        row = command[0]
        row.name, row.arity = tips.name, tips.arity
        enough = enough and put_row(out, &row, protocol, share) and emit_array(out, 0)
    for i in range(commands_count()):
        if is_inside(command_at(i), command):
            enough = enough and put_row(out, command_at(i), protocol, share) and emit_array(out, 0)
    return enough


cdef bint put_document(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t inside = count_inside(command), i
    cdef bint enough = (
        bulk_text(out, command.name) and emit_map(out, 4 if inside else 3, protocol)
        and bulk_text(out, b"summary") and bulk_text(out, command.summary)
        and bulk_text(out, b"since") and bulk_text(out, command.since)
        and bulk_text(out, b"group") and bulk_text(out, group_names[<int>command.group])
    )
    if inside:
        enough = enough and bulk_text(out, b"subcommands") and emit_map(out, inside, protocol)
        for i in range(commands_count()):
            if is_inside(command_at(i), command):
                enough = enough and put_document(out, command_at(i), protocol)
    return enough


cdef bint put_all(Vec[char]* out, int32_t protocol, Share share, bint documents, bint names) noexcept nogil:
    cdef uint32_t i, count = count_commands()
    cdef bint enough = emit_map(out, count, protocol) if documents else emit_array(out, count)
    for i in range(commands_count()):
        if is_subcommand(command_at(i)):
            continue
        if documents:
            enough = enough and put_document(out, command_at(i), protocol)
        elif names:
            enough = enough and bulk_text(out, command_at(i).name)
        else:
            enough = enough and put_command_info(out, command_at(i), protocol, share)
    return enough


cdef bint passes(const Command* command, const Key* kind, Key value) noexcept nogil:
    if is_word(kind, b"aclcat"):
        return category_of(value) >= 0 and category_has(category_of(value), command)
    return is_word(kind, b"pattern") and pattern_fits(value, text_key(command.name))        # MODULE matches nothing


cdef bint put_filtered(Vec[char]* out, const Key* words, uint32_t count) noexcept nogil:
    """FILTERBY MODULE name | ACLCAT category | PATTERN pattern. Case is ignored, and subcommands are listed, too."""
    cdef char lower[PATTERN_BYTES]
    cdef uint32_t found = 0, i
    cdef bint enough
    if count != 3 or not is_word(&words[0], b"filterby") or not (
            is_word(&words[1], b"module") or is_word(&words[1], b"aclcat") or is_word(&words[1], b"pattern")):
        return error(out, b"ERR syntax error")
    if words[2].size > PATTERN_BYTES:
        return error(out, b"ERR the filter is too long: use at most 4096 bytes")
    for i in range(words[2].size):
        lower[i] = words[2].bytes[i] + 32 if c"A" <= words[2].bytes[i] <= c"Z" else words[2].bytes[i]
    cdef Key value = Key(&lower[0], words[2].size)
    for i in range(commands_count()):
        found += passes(command_at(i), &words[1], value)
    enough = emit_array(out, found)
    for i in range(commands_count()):
        if passes(command_at(i), &words[1], value):
            enough = enough and bulk_text(out, command_at(i).name)
    return enough


cdef bint put_keys(Vec[char]* out, const Key* arguments, uint32_t count) noexcept nogil:
    """Reply with the keys of the command that is given as the arguments."""
    cdef const Command* command = command_of(arguments, count)
    cdef KeyPositions addresses
    cdef uint32_t i, found = 0
    cdef bint enough
    if command == NULL:
        return error(out, b"ERR Invalid command specified")
    if not arity_fits(command, count):
        return error(out, b"ERR Invalid number of arguments specified for command")
    addresses = keys_of(command, arguments, count)
    i = addresses.first
    while i < addresses.end:
        found += 1
        i += addresses.step
    found += addresses.besides != 0
    if found == 0 and not command.flags & FLAG_MOVABLE_KEYS:
        return error(out, b"ERR The command has no key arguments")
    enough = emit_array(out, found)
    if addresses.besides and addresses.besides < addresses.first:
        enough = enough and emit_bulk(out, arguments[addresses.besides].bytes, arguments[addresses.besides].size)
    i = addresses.first
    while i < addresses.end:
        enough = enough and emit_bulk(out, arguments[i].bytes, arguments[i].size)
        i += addresses.step
    if addresses.besides >= addresses.first and addresses.besides:
        enough = enough and emit_bulk(out, arguments[addresses.besides].bytes, arguments[addresses.besides].size)
    return enough


cdef bint command_about_commands(
        Vec[char]* out, int32_t protocol, Share share, const Key* arguments, uint32_t count) noexcept nogil:
    """Appends the reply. False if out of memory."""
    cdef const Command* found
    cdef uint32_t i, known = 0
    cdef bint enough, documents
    if count == 1:
        return put_all(out, protocol, share, False, False)
    documents = is_word(&arguments[1], b"docs")
    if is_word(&arguments[1], b"count"):
        return emit_integer(out, count_commands()) if count == 2 else wrong_arity(
            out, b"command", arguments[1].bytes, arguments[1].size)
    if is_word(&arguments[1], b"list"):
        return put_all(out, protocol, share, False, True) if count == 2 else put_filtered(out, arguments + 2, count - 2)
    if is_word(&arguments[1], b"getkeys"):
        return put_keys(out, arguments + 2, count - 2) if count > 3 else wrong_arity(
            out, b"command", arguments[1].bytes, arguments[1].size)
    if not documents and not is_word(&arguments[1], b"info"):
        return unknown_subcommand(out, b"command", &arguments[1])
    if count == 2:
        return put_all(out, protocol, share, documents, False)
    if count - 2 > MAX_NAMES:
        return error(out, b"ERR the reply would be too large: ask for less at once")
    if documents:
        for i in range(2, count):
            known += command_of(&arguments[i], 1) != NULL
        enough = emit_map(out, known, protocol)
    else:
        enough = emit_array(out, count - 2)
    for i in range(2, count):
        found = command_of(&arguments[i], 1)
        if found != NULL:
            enough = enough and (
                put_document(out, found, protocol) if documents else put_command_info(out, found, protocol, share))
        elif not documents:
            enough = enough and (emit_nil(out, 3) if protocol == 3 else append_literal(out, b"*-1\r\n"))
    return enough
