"""PFADD, PFCOUNT and PFMERGE. `hyperloglog.pxd` describes the encoding."""

from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_HYPERLOGLOG, Call, declare,
    find_typed, read_typed, record_write_result, reply_error, reply_integer, reply_ok, string_or_empty,
)
from tenure._redis.encodings.compiled cimport (
    REGISTER_COUNT, SKETCH_HEADER_BYTES, has_cached_count, hash_to_register, hyperloglog_estimate, hyperloglog_merge,
    hyperloglog_pack_group, hyperloglog_write, is_dense, is_sketch,
)
from tenure._store.state.compiled cimport NEVER, TYPE_STRING, expiry_of, put_string, splice_string
from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    MAX_IN_PLACE_REGISTERS = 16           # PFADD updates a dense string in place if at most this many registers change


cdef bint merge_key(Call* c, Key key, bint is_source, uint8_t* registers, Item** item) noexcept nogil:
    """Merge the HyperLogLog at `key` into `registers`. If the value is invalid, reply with an error and return False."""
    cdef bint refused
    item[0] = read_typed(c, key, TYPE_STRING, &refused) if is_source else find_typed(c, key, TYPE_STRING, &refused)
    if refused:
        return False
    if item[0] == NULL:
        return True
    if not is_sketch(string_or_empty(c, item[0])):
        reply_error(c, b"WRONGTYPE Key is not a valid HyperLogLog string value.")
        return False
    if not hyperloglog_merge(registers, string_or_empty(c, item[0])):
        reply_error(c, b"INVALIDOBJ Corrupted HLL object detected")
        return False
    return True


cdef bint put_registers(Call* c, const Item* item, const uint8_t* registers) noexcept nogil:
    """Store the registers in the first key, whose current value is `item`."""
    cdef int64_t expiry_ms = expiry_of(item) if item != NULL else NEVER
    cdef Vec[char] bytes
    cdef Key value
    cdef bint done
    memset(&bytes, 0, sizeof(bytes))
    if not record_write_result(c, hyperloglog_write(registers, &bytes)):
        return False
    value.bytes = bytes.data
    value.size = <uint32_t>bytes.size
    done = record_write_result(c, put_string(&c.store.head, c.database, c.arguments[1], expiry_ms, value))
    bytes.release()
    return done


cdef bint put_register_groups(Call* c, const uint8_t* registers, const uint32_t* positions, uint32_t count) noexcept nogil:
    """Update a few registers of a dense string, so that the log gets only those and not all 12 KB."""
    cdef char bytes[3]
    cdef Key chunk
    cdef uint32_t i
    chunk.bytes = bytes
    chunk.size = sizeof(bytes)
    for i in range(count):
        hyperloglog_pack_group(registers, positions[i] // 4, bytes)
        if not record_write_result(c, splice_string(
                &c.store.head, c.database, c.arguments[1], SKETCH_HEADER_BYTES + 3 * (positions[i] // 4), chunk.size, chunk)):
            return False
    return True


cdef void pfadd(Call* c) noexcept nogil:
    cdef uint8_t registers[REGISTER_COUNT]
    cdef uint32_t positions[MAX_IN_PLACE_REGISTERS]
    cdef uint32_t i, position, raised = 0
    cdef uint8_t rank
    cdef Item* item
    cdef Key value
    cdef bint done
    memset(registers, 0, sizeof(registers))
    if not merge_key(c, c.arguments[1], False, registers, &item):
        return
    for i in range(2, c.count):
        position = hash_to_register(c.arguments[i], &rank)
        if rank > registers[position]:
            registers[position] = rank
            if raised < MAX_IN_PLACE_REGISTERS:
                positions[raised] = position
            raised += 1
    if item != NULL and raised == 0:
        reply_integer(c, 0)
        return
    value = string_or_empty(c, item)
    if item != NULL and is_dense(value) and not has_cached_count(value) and raised <= MAX_IN_PLACE_REGISTERS:
        done = put_register_groups(c, registers, positions, raised)
    else:
        done = put_registers(c, item, registers)
    if done:
        reply_integer(c, 1)


cdef void pfcount(Call* c) noexcept nogil:
    cdef uint8_t registers[REGISTER_COUNT]
    cdef Item* item
    cdef uint32_t i
    memset(registers, 0, sizeof(registers))
    for i in range(1, c.count):
        if not merge_key(c, c.arguments[i], True, registers, &item):
            return
    reply_integer(c, <int64_t>hyperloglog_estimate(registers))


cdef void pfmerge(Call* c) noexcept nogil:
    cdef uint8_t registers[REGISTER_COUNT]
    cdef Item* target
    cdef Item* item
    cdef uint32_t i
    memset(registers, 0, sizeof(registers))
    if not merge_key(c, c.arguments[1], True, registers, &target):
        return
    for i in range(2, c.count):
        if not merge_key(c, c.arguments[i], True, registers, &item):
            return
    if put_registers(c, target, registers):
        reply_ok(c)


declare(b"pfadd", pfadd, -2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1,
        GROUP_HYPERLOGLOG, b"2.8.9", b"Adds elements to a HyperLogLog.")
declare(b"pfcount", pfcount, -2, FLAG_READ | FLAG_SHORT_REPLY, 1, -1, 1, GROUP_HYPERLOGLOG, b"2.8.9",
        b"Estimates the number of distinct elements.")
declare(b"pfmerge", pfmerge, -2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 1, GROUP_HYPERLOGLOG,
        b"2.8.9", b"Merges several HyperLogLogs.")
