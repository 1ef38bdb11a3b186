"""A list of the skip entries in this member's log, committed or not, consulted before commands are applied.

A *skip entry* makes all members skip the command at an earlier index (`skipped_commands.pyx`). The list is almost always
empty. A skip entry leaves the list when it is overwritten in the log, or covered by a snapshot.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._core.blob cimport Blob, blob_new
from tenure._host.member_state cimport SkipEntry, Member
from tenure._raft.types cimport ENTRY_HOST, Entry

cdef enum:
    HOST_SKIP = 1               # the value of `HostEntry.what` in a skip entry; ENTRY_HOST entries have no other kind

cdef struct HostEntry:
    uint32_t what
    uint32_t unused
    uint64_t index


cdef Blob* skip_entry_encode(uint64_t index) noexcept nogil:
    cdef HostEntry said
    said.what = HOST_SKIP
    said.unused = 0
    said.index = index
    return blob_new(<const char*>&said, sizeof(said))


cdef bint is_skip(const Entry* entry, HostEntry* into) noexcept nogil:
    if entry.kind != ENTRY_HOST or entry.data == NULL or entry.data.size != sizeof(HostEntry):
        return False
    memcpy(into, (<Blob*>entry.data).bytes(), sizeof(HostEntry))
    return into.what == HOST_SKIP


cdef bint has_skip_entry(const Member* m, uint64_t index) noexcept nogil:
    cdef size_t i
    for i in range(m.python.marks.size):
        if m.python.marks.data[i].index == index:
            return True
    return False


cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil:
    cdef int found = DECISION_PENDING if index == m.python.raised else DECISION_APPLY
    cdef size_t i
    for i in range(m.python.marks.size):
        if m.python.marks.data[i].index == index:
            if m.python.marks.data[i].entry <= m.raft.log.committed:
                return DECISION_SKIP
            found = DECISION_PENDING
    return found


cdef bint skip_entries_note(Member* m, const Entry* entries, size_t count) noexcept nogil:
    cdef HostEntry said
    cdef SkipEntry mark
    cdef size_t i = m.python.marks.size
    while count and i > 0:
        i -= 1
        # Drop a skip entry that is overwritten, or covered by a snapshot.
        if m.python.marks.data[i].entry >= entries[0].index or m.python.marks.data[i].entry <= m.raft.log.offset:
            m.python.marks.remove(i)
    for i in range(count):
        if is_skip(&entries[i], &said) and said.index < entries[i].index:
            mark.index = said.index
            mark.entry = entries[i].index
            mark.heeded = False
            if not m.python.marks.push(mark):
                return False
    return True
