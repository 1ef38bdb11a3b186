"""Assigns commands to ACL categories. Most follow from the command table; Redis classifies a few differently."""

from libc.stdint cimport int32_t, uint32_t
from libc.string cimport strlen, strstr

from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_BLOCKING, FLAG_DANGEROUS, FLAG_FAST, FLAG_PUBSUB, FLAG_READ, FLAG_SESSION, FLAG_WRITE, GROUP_BITMAP,
    GROUP_CONNECTION, GROUP_GENERIC, GROUP_GEO, GROUP_HASH, GROUP_HYPERLOGLOG, GROUP_LIST, GROUP_PUBSUB, GROUP_SCRIPTING,
    GROUP_SET, GROUP_SORTED_SET, GROUP_STREAM, GROUP_STRING, GROUP_TRANSACTIONS, is_keyword,
)

cdef struct Category:
    const char* name
    # a command group; or -1 to match any of `flags`, or every command that is not fast if `flags` is 0
    int32_t group
    uint32_t flags

cdef Category categories[CATEGORY_COUNT]
categories[0].name, categories[0].group, categories[0].flags = b"@keyspace", GROUP_GENERIC, 0
categories[1].name, categories[1].group, categories[1].flags = b"@read", -1, FLAG_READ
categories[2].name, categories[2].group, categories[2].flags = b"@write", -1, FLAG_WRITE
categories[3].name, categories[3].group, categories[3].flags = b"@set", GROUP_SET, 0
categories[4].name, categories[4].group, categories[4].flags = b"@sortedset", GROUP_SORTED_SET, 0
categories[5].name, categories[5].group, categories[5].flags = b"@list", GROUP_LIST, 0
categories[6].name, categories[6].group, categories[6].flags = b"@hash", GROUP_HASH, 0
categories[7].name, categories[7].group, categories[7].flags = b"@string", GROUP_STRING, 0
categories[8].name, categories[8].group, categories[8].flags = b"@bitmap", GROUP_BITMAP, 0
categories[9].name, categories[9].group, categories[9].flags = b"@hyperloglog", GROUP_HYPERLOGLOG, 0
categories[10].name, categories[10].group, categories[10].flags = b"@geo", GROUP_GEO, 0
categories[11].name, categories[11].group, categories[11].flags = b"@stream", GROUP_STREAM, 0
categories[12].name, categories[12].group, categories[12].flags = b"@pubsub", -1, FLAG_PUBSUB
categories[13].name, categories[13].group, categories[13].flags = b"@admin", -1, FLAG_ADMIN
categories[14].name, categories[14].group, categories[14].flags = b"@fast", -1, FLAG_FAST
categories[15].name, categories[15].group, categories[15].flags = b"@slow", -1, 0
categories[16].name, categories[16].group, categories[16].flags = b"@blocking", -1, FLAG_BLOCKING
categories[17].name, categories[17].group, categories[17].flags = b"@dangerous", -1, FLAG_ADMIN | FLAG_DANGEROUS
categories[18].name, categories[18].group, categories[18].flags = b"@connection", GROUP_CONNECTION, 0
categories[19].name, categories[19].group, categories[19].flags = b"@transaction", GROUP_TRANSACTIONS, 0
categories[20].name, categories[20].group, categories[20].flags = b"@scripting", GROUP_SCRIPTING, 0


cdef const char* category_name(int32_t category) noexcept nogil:
    return categories[category].name


cdef inline bint is_one_of(const Command* command, const char* names) noexcept nogil:
    """Whether the command's name is in `names`, which has a space before and after each name."""
    cdef size_t length = strlen(command.name)
    cdef const char* found = strstr(names, command.name)
    while found != NULL and ((found - 1)[0] != c" " or found[length] != c" "):
        found = strstr(found + length, command.name)
    return found != NULL


cdef bint category_contains(int32_t category, const Command* command) noexcept nogil:
    cdef const Category* row = &categories[category]
    if command.run == NULL and not command.flags & FLAG_SESSION:
        # a container command never runs itself, and belongs only to @slow
        return row.flags == 0 and row.group < 0
    if is_one_of(command, b" sort sort_ro ") and row.group >= 0:
        return row.group == GROUP_SET or row.group == GROUP_SORTED_SET or row.group == GROUP_LIST
    if is_one_of(command, b" dbsize flushall flushdb swapdb ") and row.group == GROUP_GENERIC:
        return True
    if row.flags & FLAG_DANGEROUS and is_one_of(command, b" restore sort sort_ro "):
        return True
    if row.group >= 0:
        return <int32_t>command.group == row.group
    if row.flags == 0:
        return not command.flags & FLAG_FAST
    if (row.flags == FLAG_READ and (command.group == GROUP_SCRIPTING or is_one_of(command, b" time "))) or (
            row.flags == FLAG_WRITE and command.group == GROUP_PUBSUB):
        return False            # a script's commands are checked separately; the others access no key
    return (command.flags & row.flags) != 0


cdef int32_t find_category(Key name) noexcept nogil:
    cdef int32_t i
    cdef int without = 0 if name.size and name.bytes[0] == c"@" else 1
    for i in range(<int32_t>CATEGORY_COUNT):
        if is_keyword(name, categories[i].name + without):
            return i
    return -1
