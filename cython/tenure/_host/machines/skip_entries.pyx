"""A list of the skip entries in this member's log, committed or not, consulted before commands are applied.

A *skip entry* makes all members skip the command at an earlier index (`skipped_commands.pyx`). The list is almost always
empty. A skip entry leaves the list when it is overwritten in the log, or covered by a snapshot.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._host.state.compiled cimport Member, SkipEntry
from tenure._raft.compiled cimport raft_propose_host
from tenure._raft.types cimport ENTRY_HOST, OK, Entry


cdef bint host_entry_propose(Member* m, uint32_t what, uint64_t value, int64_t now_ns) noexcept nogil:
    """As leader, appends an ENTRY_HOST entry. Returns whether it did."""
    cdef HostEntry said = HostEntry(what, 0, value)
    cdef Blob* payload = blob_new(<const char*>&said, sizeof(said))
    cdef bint is_appended = payload != NULL and raft_propose_host(m.raft, payload, now_ns) == OK
    blob_release(payload)
    return is_appended


cdef bint host_entry_decode(const Entry* entry, uint32_t what, uint64_t* value) noexcept nogil:
    """Returns whether `entry` is an ENTRY_HOST entry of the kind `what`, and if so, sets `value`."""
    cdef HostEntry said
    if entry.kind != ENTRY_HOST or entry.data == NULL or entry.data.size != sizeof(HostEntry):
        return False
    memcpy(&said, (<Blob*>entry.data).bytes(), sizeof(HostEntry))
    value[0] = said.value
    return said.kind == what


cdef bint has_skip_entry(const Member* m, uint64_t index) noexcept nogil:
    cdef size_t i
    for i in range(m.python.skip_entries.size):
        if m.python.skip_entries.data[i].index == index:
            return True
    return False


cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil:
    cdef int found = DECISION_PENDING if index == m.python.raised_index else DECISION_APPLY
    cdef size_t i
    for i in range(m.python.skip_entries.size):
        if m.python.skip_entries.data[i].index == index:
            if m.python.skip_entries.data[i].entry_index <= m.raft.log.committed:
                return DECISION_SKIP
            found = DECISION_PENDING
    return found


cdef bint skip_entries_collect(Member* m, const Entry* entries, size_t count) noexcept nogil:
    """Updates the member's list of skip entries. Call when `entries` are appended to the log, where they overwrite any
    older entries at the same indexes. Returns False if out of memory.
    """
    cdef SkipEntry mark
    cdef size_t i = m.python.skip_entries.size
    while count and i > 0:
        i -= 1
        # Drop a skip entry that is overwritten, or covered by a snapshot.
        if (m.python.skip_entries.data[i].entry_index >= entries[0].index
                or m.python.skip_entries.data[i].entry_index <= m.raft.log.offset):
            m.python.skip_entries.remove(i)
    for i in range(count):
        if host_entry_decode(&entries[i], HOST_SKIP, &mark.index) and mark.index < entries[i].index:
            mark.entry_index = entries[i].index
            mark.is_handled = False
            if not m.python.skip_entries.push(mark):
                return False
    return True
