"""Computes the positions of a command's keys, from the command table or, for movable keys, from its arguments."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport strcmp, strlen

from tenure._core.literals cimport c_string_starts_with


cdef uint32_t key_count_position(const char* name) noexcept nogil:
    """The position of the key count, for commands that have one; 0 for others."""
    cdef size_t size = strlen(name)
    if c_string_starts_with(name, b"eval") or c_string_starts_with(name, b"fcall") or strcmp(name, b"blmpop") == 0 or (
            strcmp(name, b"bzmpop") == 0):
        return 2
    if c_string_starts_with(name, b"zunion") or c_string_starts_with(name, b"zinter") or c_string_starts_with(name, b"zdiff"):
        return 2 if strcmp(name + size - strlen(b"store"), b"store") == 0 else 1
    return 1 if strcmp(name, b"lmpop") == 0 or strcmp(name, b"zmpop") == 0 or strcmp(name, b"sintercard") == 0 else 0


cdef uint32_t find_streams_keyword(const Key* arguments, uint32_t count) noexcept nogil:
    """The position of the word STREAMS, after the options."""
    cdef uint32_t i = 1
    while i < count and not is_keyword(arguments[i], b"streams"):
        if is_keyword(arguments[i], b"group"):
            i += 3
        elif is_keyword(arguments[i], b"count") or is_keyword(arguments[i], b"block"):
            i += 2
        else:
            i += 1
    return i


cdef uint32_t destination_position(const Key* arguments, uint32_t count, uint32_t i) noexcept nogil:
    """The position of the destination key of SORT or GEORADIUS, or 0 if there is none. The options begin at `i`."""
    cdef uint32_t found = 0
    while i < count:
        if (is_keyword(arguments[i], b"store") or is_keyword(arguments[i], b"storedist")) and i + 1 < count:
            found = i + 1
            i += 2
        elif is_keyword(arguments[i], b"limit"):
            i += 3
        elif is_keyword(arguments[i], b"by") or is_keyword(arguments[i], b"get") or is_keyword(arguments[i], b"count"):
            i += 2
        else:
            i += 1
    return found


cdef uint32_t migrate_keys_position(const Key* arguments, uint32_t count) noexcept nogil:
    """The position of the first key after MIGRATE's KEYS option, or 0 without that option."""
    cdef uint32_t i = 6
    while i < count and not is_keyword(arguments[i], b"keys"):
        i += 3 if is_keyword(arguments[i], b"auth2") else 2 if is_keyword(arguments[i], b"auth") else 1
    return i + 1 if i < count else 0


cdef KeyPositions find_key_positions(const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef KeyPositions k
    cdef uint32_t at
    cdef int64_t number = 0
    k.first = k.end = k.extra = 0
    k.step = 1
    if strcmp(command.name, b"watch") == 0:
        k.first = 1
        k.end = count
        return k
    if count >= 6 and strcmp(command.name, b"migrate") == 0:
        at = migrate_keys_position(arguments, count)
        k.first = at if at else 3
        k.end = count if at else 4
        return k
    if command.flags & FLAG_MOVABLE_KEYS:
        at = key_count_position(command.name)
        if at:
            k.extra = <uint32_t>command.first_key
            if at < count and parse_integer(arguments[at], &number) and 0 < number < count - at:
                k.first = at + 1
                k.end = k.first + <uint32_t>number
            return k
        if command.group == GROUP_STREAM:
            at = find_streams_keyword(arguments, count)
            if at < count:
                k.first = at + 1
                k.end = k.first + (count - at - 1) // 2
            return k
        k.extra = destination_position(arguments, count, <uint32_t>-command.arity)
    if command.first_key > 0:
        k.first = <uint32_t>command.first_key
        k.end = min(count, <uint32_t>(command.last_key + 1 if command.last_key >= 0 else <int64_t>count + command.last_key + 1))
        k.step = <uint32_t>max(command.key_step, 1)
    return k
