"""The commands in an array that is sorted by name, with a hash index for requests; see `table.pxd`."""

from libc.stdint cimport int32_t, uint16_t, uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strchr, strcmp, strlen, strncmp

from tenure._core.vec cimport Vec

cdef enum:
    NAME_BYTES = 64
    INDEX_SLOTS = 2048                # the size of the hash index, which is at most half full

FLAG_NAMES = {
    FLAG_WRITE: "write", FLAG_READ: "readonly", FLAG_DENY_OOM: "denyoom", FLAG_COMPOUND: "many", FLAG_BLOCKING: "blocking",
    FLAG_FAST: "fast",
    FLAG_NO_SCRIPT: "noscript", FLAG_NO_MULTI: "no_multi", FLAG_ADMIN: "admin", FLAG_PUBSUB: "pubsub",
    FLAG_MOVABLE_KEYS: "movablekeys", FLAG_SESSION: "session", FLAG_DANGEROUS: "dangerous",
    FLAG_TRY_READ_FIRST: "may_read", FLAG_WHILE_PAUSED: "allow_busy", FLAG_SHORT_REPLY: "short_reply",
}
GROUP_NAMES = (
    "generic", "string", "bitmap", "hash", "list", "set", "sorted-set", "stream", "hyperloglog", "geo", "pubsub",
    "transactions",
    "scripting", "connection", "server", "cluster",
)

cdef Vec[Command] table
memset(&table, 0, sizeof(table))
cdef uint16_t slots[INDEX_SLOTS]      # a row's position plus one, or 0; collisions take the next free slot


cdef inline uint32_t find_index_slot(const char* name) noexcept nogil:
    """The slot that holds this name, or the free one where it belongs."""
    cdef uint32_t slot = 0
    cdef const char* letter = name
    while letter[0]:
        slot = slot * 31 + <unsigned char>letter[0]
        letter += 1
    slot &= INDEX_SLOTS - 1
    while slots[slot] and strcmp(table.data[slots[slot] - 1].name, name) != 0:
        slot = (slot + 1) & (INDEX_SLOTS - 1)
    return slot


cdef void index_row(uint32_t at) noexcept nogil:
    """Call after inserting a row at this position, which moves the later rows."""
    cdef uint32_t i
    for i in range(<uint32_t>INDEX_SLOTS):
        slots[i] += slots[i] > at
    slots[find_index_slot(table.data[at].name)] = <uint16_t>(at + 1)


cdef uint32_t command_lower_bound(const char* name) noexcept nogil:
    """The position of the first command whose name is not less than this one."""
    cdef uint32_t low = 0, high = <uint32_t>table.size, middle
    while low < high:
        middle = (low + high) // 2
        if strcmp(table.data[middle].name, name) < 0:
            low = middle + 1
        else:
            high = middle
    return low


cdef int declare(
        const char* name, void (*run)(Call* call) noexcept nogil, int32_t arity, uint32_t flags, int32_t first_key,
        int32_t last_key, int32_t key_step, CommandGroup group, const char* since, const char* summary) except -1:
    cdef Command row
    cdef uint32_t at = command_lower_bound(name)
    memset(&row, 0, sizeof(row))
    if strlen(name) >= NAME_BYTES or (at < table.size and strcmp(table.data[at].name, name) == 0):
        raise ValueError(f"{(<bytes>name).decode()} is declared twice, or too long")
    row.name = name
    row.run = run
    row.since_version = since
    row.summary = summary
    row.flags = flags
    row.arity = arity
    row.first_key = first_key
    row.last_key = last_key
    row.key_step = key_step
    row.group = group
    if table.size >= INDEX_SLOTS // 2 or not table.insert(at, row):
        raise MemoryError("the command table is full")
    index_row(at)
    return 0


cdef int declare_session(
        const char* name, int32_t session, int32_t arity, uint32_t flags, CommandGroup group, const char* since,
        const char* summary) except -1:
    declare(name, NULL, arity, flags | FLAG_SESSION, 0, 0, 0, group, since, summary)
    table.data[command_lower_bound(name)].session = session
    return 0


cdef inline uint32_t put_lowercase(char* into, uint32_t at, Key word) noexcept nogil:
    cdef uint32_t i
    cdef char letter
    for i in range(word.size):
        letter = word.bytes[i]
        into[at + i] = letter + 32 if c"A" <= letter <= c"Z" else letter
    return at + word.size


cdef inline const Command* find_exact(const char* name, uint32_t size) noexcept nogil:
    cdef uint32_t at
    if strlen(name) != size:
        return NULL             # no command's name contains a zero byte
    at = slots[find_index_slot(name)]
    return &table.data[at - 1] if at else NULL


cdef const Command* lookup_command(const Key* arguments, uint32_t count) noexcept nogil:
    cdef char name[2 * NAME_BYTES]
    cdef const Command* container
    cdef const Command* found
    cdef uint32_t size
    if count == 0 or arguments[0].size == 0 or arguments[0].size >= NAME_BYTES:
        return NULL
    size = put_lowercase(name, 0, arguments[0])
    name[size] = 0
    container = find_exact(name, size)
    if count < 2 or arguments[1].size >= NAME_BYTES or (container != NULL and container.run != NULL):
        return container
    name[size] = c"|"
    size = put_lowercase(name, size + 1, arguments[1])
    name[size] = 0
    found = find_exact(name, size)
    return container if found == NULL else found


cdef uint32_t commands_count() noexcept nogil:
    return <uint32_t>table.size


cdef const Command* command_at(uint32_t i) noexcept nogil:
    return &table.data[i]


cdef bint has_valid_arity(const Command* command, uint32_t count) noexcept nogil:
    return count == <uint32_t>command.arity if command.arity > 0 else count >= <uint32_t>-command.arity


cdef void reply_help(Call* c) noexcept nogil:
    cdef size_t container = strchr(c.command.name, c"|") - c.command.name + 1
    cdef const Command* row
    cdef char text[256]
    cdef uint32_t i, found = 0
    for i in range(commands_count()):
        found += strncmp(command_at(i).name, c.command.name, container) == 0
    reply_array(c, found)
    for i in range(commands_count()):
        row = command_at(i)
        if strncmp(row.name, c.command.name, container) == 0:
            snprintf(text, sizeof(text), b"%s: %s", row.name + container, row.summary)
            reply_simple(c, text)


def commands() -> list:
    """Every command that was declared, as a dict of its row; sorted by name."""
    cdef uint32_t i
    cdef const Command* row
    found = []
    for i in range(<uint32_t>table.size):
        row = &table.data[i]
        found.append({
            "name": (<bytes>row.name).decode(), "arity": row.arity, "first_key": row.first_key, "last_key": row.last_key,
            "key_step": row.key_step, "group": GROUP_NAMES[row.group], "since": (<bytes>row.since_version).decode(),
            "summary": (<bytes>row.summary).decode(), "flags": {name for flag, name in FLAG_NAMES.items() if row.flags & flag},
        })
    return found
