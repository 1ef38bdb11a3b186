"""Builds the replies of COMMAND from the command table. Subcommands are nested in their command's row, as in Redis."""

from libc.stdint cimport int32_t, uint32_t
from libc.string cimport strlen, strncmp

from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_bulk, emit_integer, emit_map, emit_nil, emit_set, emit_simple
from tenure._redis.compiled cimport (
    COMMAND_GROUP_COUNT, FLAG_ADMIN, FLAG_BLOCKING, FLAG_DENY_OOM, FLAG_FAST, FLAG_MOVABLE_KEYS, FLAG_NO_MULTI,
    FLAG_NO_SCRIPT, FLAG_PUBSUB, FLAG_READ, FLAG_WHILE_PAUSED, FLAG_WRITE, Command, KeyPositions, command_at,
    commands_count, effective_command, find_key_positions, has_valid_arity, lookup_command, pattern_matches,
)
from tenure._redis.connections.state.compiled cimport (
    is_keyword, put_arity_error, put_bulk_text, put_error_reply, reply_unknown_subcommand, text_key,
)
from tenure._redis.users.compiled cimport CATEGORY_COUNT, category_contains, category_name, find_category
from tenure._store.state.compiled cimport SlotShare
from tenure._store.tree.compiled cimport Key

cdef enum:
    COMMAND_FLAG_COUNT = 11
    MAX_FILTER_PATTERN_BYTES = 4096
    MAX_COMMAND_NAMES = 10_000  # per request, because a short name may have a description of several KiB

cdef uint32_t flag_bits[COMMAND_FLAG_COUNT]
cdef const char* flag_names[COMMAND_FLAG_COUNT]
flag_bits[0], flag_names[0] = FLAG_WRITE, b"write"
flag_bits[1], flag_names[1] = FLAG_READ, b"readonly"
flag_bits[2], flag_names[2] = FLAG_DENY_OOM, b"denyoom"
flag_bits[3], flag_names[3] = FLAG_ADMIN, b"admin"
flag_bits[4], flag_names[4] = FLAG_PUBSUB, b"pubsub"
flag_bits[5], flag_names[5] = FLAG_NO_SCRIPT, b"noscript"
flag_bits[6], flag_names[6] = FLAG_BLOCKING, b"blocking"
flag_bits[7], flag_names[7] = FLAG_FAST, b"fast"
flag_bits[8], flag_names[8] = FLAG_NO_MULTI, b"no_multi"
flag_bits[9], flag_names[9] = FLAG_MOVABLE_KEYS, b"movablekeys"
flag_bits[10], flag_names[10] = FLAG_WHILE_PAUSED, b"allow_busy"

cdef const char* group_names[COMMAND_GROUP_COUNT]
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


cdef inline bint is_subcommand_name(const char* name, const Command* container) noexcept nogil:
    cdef size_t size = strlen(container.name)
    return strncmp(name, container.name, size) == 0 and name[size] == c"|"


cdef inline bint is_subcommand_of(const Command* command, const Command* container) noexcept nogil:
    return is_subcommand_name(command.name, container)


cdef inline bint is_subcommand(const Command* command) noexcept nogil:
    cdef const char* at = command.name
    while at[0] != 0 and at[0] != c"|":
        at += 1
    return at[0] != 0


cdef uint32_t count_subcommands(const Command* container) noexcept nogil:
    cdef uint32_t found = 0, i
    for i in range(commands_count()):
        found += is_subcommand_of(command_at(i), container)
    return found


cdef uint32_t count_top_level_commands() noexcept nogil:
    cdef uint32_t found = 0, i
    for i in range(commands_count()):
        found += not is_subcommand(command_at(i))
    return found


cdef bint put_command_flags(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t count = 0, i
    cdef bint enough
    for i in range(<uint32_t>COMMAND_FLAG_COUNT):
        count += (command.flags & flag_bits[i]) != 0
    enough = emit_set(out, count, protocol)
    for i in range(<uint32_t>COMMAND_FLAG_COUNT):
        if command.flags & flag_bits[i]:
            enough = enough and emit_simple(out, flag_names[i])
    return enough


cdef bint put_categories(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t count = 0
    cdef int32_t i
    cdef bint enough
    for i in range(<int32_t>CATEGORY_COUNT):
        count += category_contains(i, command)
    enough = emit_set(out, count, protocol)
    for i in range(<int32_t>CATEGORY_COUNT):
        if category_contains(i, command):
            enough = enough and emit_simple(out, category_name(i))
    return enough


cdef bint put_routing_tips(Vec[char]* out, const Command* command, int32_t protocol, SlotShare share) noexcept nogil:
    """Append the command's routing tips. Only cluster clients use tips, so a store with one group reports none."""
    cdef const RoutingTips* tips = find_routing_tips(command.name) if share.group_count else NULL
    if tips == NULL:
        return emit_set(out, 0, protocol)
    return emit_set(out, 1 + (tips.response_policy != NULL), protocol) and put_bulk_text(out, tips.request_policy) and (
        tips.response_policy == NULL or put_bulk_text(out, tips.response_policy))


cdef bint put_command_row(Vec[char]* out, const Command* command, int32_t protocol, SlotShare share) noexcept nogil:
    return (
        emit_array(out, 10)
        and put_bulk_text(out, command.name) and emit_integer(out, command.arity) and put_command_flags(out, command, protocol)
        and emit_integer(out, command.first_key) and emit_integer(out, command.last_key)
        and emit_integer(out, command.key_step) and put_categories(out, command, protocol)
        and put_routing_tips(out, command, protocol, share)
        and emit_set(out, 0, protocol)         # key specifications: the three key positions are enough
    )


cdef const RoutingTips* next_unlisted_subcommand(const Command* container, SlotShare share, uint32_t* cursor) noexcept nogil:
    """Find the container's next subcommand that has tips, but no row in the table. Returns null at the end."""
    cdef const RoutingTips* tips
    while share.group_count and routing_tips_at(cursor[0]) != NULL:
        tips = routing_tips_at(cursor[0])
        cursor[0] += 1
        if tips.arity and is_subcommand_name(tips.name, container):
            return tips
    return NULL


cdef bint put_command_info(Vec[char]* out, const Command* command, int32_t protocol, SlotShare share) noexcept nogil:
    cdef uint32_t i, cursor = 0, without_row = 0
    cdef const RoutingTips* tips
    cdef Command row
    cdef bint enough = put_command_row(out, effective_command(share, command, &row), protocol, share)
    while next_unlisted_subcommand(command, share, &cursor) != NULL:
        without_row += 1
    enough = enough and emit_array(out, count_subcommands(command) + without_row)
    cursor = 0
    for _ in range(without_row):
        tips = next_unlisted_subcommand(command, share, &cursor)
        row = command[0]
        row.name, row.arity = tips.name, tips.arity
        enough = enough and put_command_row(out, &row, protocol, share) and emit_array(out, 0)
    for i in range(commands_count()):
        if is_subcommand_of(command_at(i), command):
            enough = enough and put_command_row(out, command_at(i), protocol, share) and emit_array(out, 0)
    return enough


cdef bint put_command_docs(Vec[char]* out, const Command* command, int32_t protocol) noexcept nogil:
    cdef uint32_t inside = count_subcommands(command), i
    cdef bint enough = (
        put_bulk_text(out, command.name) and emit_map(out, 4 if inside else 3, protocol)
        and put_bulk_text(out, b"summary") and put_bulk_text(out, command.summary)
        and put_bulk_text(out, b"since") and put_bulk_text(out, command.since_version)
        and put_bulk_text(out, b"group") and put_bulk_text(out, group_names[<int>command.group])
    )
    if inside:
        enough = enough and put_bulk_text(out, b"subcommands") and emit_map(out, inside, protocol)
        for i in range(commands_count()):
            if is_subcommand_of(command_at(i), command):
                enough = enough and put_command_docs(out, command_at(i), protocol)
    return enough


cdef bint put_all_commands(Vec[char]* out, int32_t protocol, SlotShare share, bint documents, bint names) noexcept nogil:
    cdef uint32_t i, count = count_top_level_commands()
    cdef bint enough = emit_map(out, count, protocol) if documents else emit_array(out, count)
    for i in range(commands_count()):
        if is_subcommand(command_at(i)):
            continue
        if documents:
            enough = enough and put_command_docs(out, command_at(i), protocol)
        elif names:
            enough = enough and put_bulk_text(out, command_at(i).name)
        else:
            enough = enough and put_command_info(out, command_at(i), protocol, share)
    return enough


cdef bint matches_filter(const Command* command, const Key* kind, Key value) noexcept nogil:
    if is_keyword(kind, b"aclcat"):
        return find_category(value) >= 0 and category_contains(find_category(value), command)
    return is_keyword(kind, b"pattern") and pattern_matches(value, text_key(command.name))  # MODULE matches nothing


cdef bint put_filtered_commands(Vec[char]* out, const Key* words, uint32_t count) noexcept nogil:
    """FILTERBY MODULE name | ACLCAT category | PATTERN pattern. Case is ignored, and subcommands are listed, too."""
    cdef char lower[MAX_FILTER_PATTERN_BYTES]
    cdef uint32_t found = 0, i
    cdef bint enough
    if count != 3 or not is_keyword(&words[0], b"filterby") or not (
            is_keyword(&words[1], b"module") or is_keyword(&words[1], b"aclcat") or is_keyword(&words[1], b"pattern")):
        return put_error_reply(out, b"ERR syntax error")
    if words[2].size > MAX_FILTER_PATTERN_BYTES:
        return put_error_reply(out, b"ERR the filter is too long: use at most 4096 bytes")
    for i in range(words[2].size):
        lower[i] = words[2].bytes[i] + 32 if c"A" <= words[2].bytes[i] <= c"Z" else words[2].bytes[i]
    cdef Key value = Key(&lower[0], words[2].size)
    for i in range(commands_count()):
        found += matches_filter(command_at(i), &words[1], value)
    enough = emit_array(out, found)
    for i in range(commands_count()):
        if matches_filter(command_at(i), &words[1], value):
            enough = enough and put_bulk_text(out, command_at(i).name)
    return enough


cdef bint put_command_keys(Vec[char]* out, const Key* arguments, uint32_t count) noexcept nogil:
    """Reply with the keys of the command that is given as the arguments."""
    cdef const Command* command = lookup_command(arguments, count)
    cdef KeyPositions addresses
    cdef uint32_t i, found = 0
    cdef bint enough
    if command == NULL:
        return put_error_reply(out, b"ERR Invalid command specified")
    if not has_valid_arity(command, count):
        return put_error_reply(out, b"ERR Invalid number of arguments specified for command")
    addresses = find_key_positions(command, arguments, count)
    i = addresses.first
    while i < addresses.end:
        found += 1
        i += addresses.step
    found += addresses.extra != 0
    if found == 0 and not command.flags & FLAG_MOVABLE_KEYS:
        return put_error_reply(out, b"ERR The command has no key arguments")
    enough = emit_array(out, found)
    if addresses.extra and addresses.extra < addresses.first:
        enough = enough and emit_bulk(out, arguments[addresses.extra].bytes, arguments[addresses.extra].size)
    i = addresses.first
    while i < addresses.end:
        enough = enough and emit_bulk(out, arguments[i].bytes, arguments[i].size)
        i += addresses.step
    if addresses.extra >= addresses.first and addresses.extra:
        enough = enough and emit_bulk(out, arguments[addresses.extra].bytes, arguments[addresses.extra].size)
    return enough


cdef bint reply_command_metadata(
        Vec[char]* out, int32_t protocol, SlotShare share, const Key* arguments, uint32_t count) noexcept nogil:
    """Appends the reply. False if out of memory."""
    cdef const Command* found
    cdef uint32_t i, known = 0
    cdef bint enough, documents
    if count == 1:
        return put_all_commands(out, protocol, share, False, False)
    documents = is_keyword(&arguments[1], b"docs")
    if is_keyword(&arguments[1], b"count"):
        return emit_integer(out, count_top_level_commands()) if count == 2 else put_arity_error(
            out, b"command", arguments[1].bytes, arguments[1].size)
    if is_keyword(&arguments[1], b"list"):
        return (
            put_all_commands(out, protocol, share, False, True) if count == 2
            else put_filtered_commands(out, arguments + 2, count - 2))
    if is_keyword(&arguments[1], b"getkeys"):
        return put_command_keys(out, arguments + 2, count - 2) if count > 3 else put_arity_error(
            out, b"command", arguments[1].bytes, arguments[1].size)
    if not documents and not is_keyword(&arguments[1], b"info"):
        return reply_unknown_subcommand(out, b"command", &arguments[1])
    if count == 2:
        return put_all_commands(out, protocol, share, documents, False)
    if count - 2 > MAX_COMMAND_NAMES:
        return put_error_reply(out, b"ERR the reply would be too large: ask for less at once")
    if documents:
        for i in range(2, count):
            known += lookup_command(&arguments[i], 1) != NULL
        enough = emit_map(out, known, protocol)
    else:
        enough = emit_array(out, count - 2)
    for i in range(2, count):
        found = lookup_command(&arguments[i], 1)
        if found != NULL:
            enough = enough and (
                put_command_docs(out, found, protocol) if documents else put_command_info(out, found, protocol, share))
        elif not documents:
            enough = enough and (emit_nil(out, 3) if protocol == 3 else append_literal(out, b"*-1\r\n"))
    return enough
