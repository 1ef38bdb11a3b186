"""Calls the user's Python code from a simulation. Each call takes the GIL. If the code raises, the bridge keeps the
exception and returns False, and the run stops.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t
from libc.string cimport memcpy, memset

from tenure._core.blob cimport Blob, blob_new
from tenure._dev.proof.raft.types cimport Entry
from tenure._dev.proof.world cimport OP_GET, OP_SET, Command, HistoryRow, MachineCallbacks


cdef Blob* blob_from_bytes(object data) noexcept:
    """Copy `data` into a blob. Returns null if it is not bytes or memory runs out."""
    cdef bytes held
    if not isinstance(data, bytes):
        return NULL
    held = data
    return blob_new(<const char*>held, <uint32_t>len(held))


cdef bint user_create(void* context, int32_t member) noexcept nogil:
    with gil:
        return (<object>context).create(member + 1)


cdef bint user_apply(void* context, int32_t member, const Entry* entries, size_t count) noexcept nogil:
    cdef Command command
    cdef size_t i
    with gil:
        batch = []
        for i in range(count):
            if machine_decode_command(&entries[i], &command):
                batch.append((
                    entries[i].index, entries[i].term, command.operation,
                    entries[i].data.bytes()[sizeof(Command):entries[i].data.size]))
            else:
                batch.append((entries[i].index, entries[i].term, 0, None))
        return (<object>context).apply(member + 1, batch)


cdef bint user_query(void* context, int32_t member, int64_t operation, int64_t number) noexcept nogil:
    with gil:
        return (<object>context).query(member + 1, operation, number)


cdef Blob* user_dump(void* context, int32_t member) noexcept nogil:
    with gil:
        return blob_from_bytes((<object>context).dump(member + 1))


cdef bint user_load(void* context, int32_t member, Blob* data) noexcept nogil:
    with gil:
        return (<object>context).load(member + 1, data.bytes()[:data.size])


cdef bint user_choose(void* context, int64_t operation, int64_t client, HistoryRow* row) noexcept nogil:
    with gil:
        asked = (<object>context).choose(operation)
        row.kind = OP_GET if asked == "read" else OP_SET
        return asked is not None


cdef Blob* user_payload(void* context, int64_t operation, const Command* command) noexcept nogil:
    cdef Blob* blob
    with gil:
        data = (<object>context).payload(operation, command.value)
        if data is None:
            return NULL
        blob = blob_from_bytes(bytes(sizeof(Command)) + data)
        if blob != NULL:
            memcpy(blob.bytes(), command, sizeof(Command))
        return blob


cdef MachineCallbacks user_machines(object bridge):
    """`bridge` is a `tenure.sim.machines.Bridge`, which must outlive the world."""
    cdef MachineCallbacks machines
    memset(&machines, 0, sizeof(machines))
    machines.context = <void*>bridge
    machines.create = user_create
    machines.apply = user_apply
    machines.query = user_query
    if bridge.dumps:
        machines.dump = user_dump
    machines.load = user_load
    machines.choose = user_choose
    machines.payload = user_payload
    return machines
