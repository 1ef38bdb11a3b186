"""A group that starts from a restored backup (`Profile.restored`), and the check that it repeats no version (S22).

The backup is of an empty store. Its earlier life has issued every version up to the microseconds at which the run begins.
"""

from libc.stdint cimport uint64_t

from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.raft.types cimport ENTRY_HOST, Entry
from tenure._dev.proof.world cimport VIOLATION_VERSION_REPEATED, Member, World

cdef enum:
    BREAK_INDEX = 1
    BREAK_TERM = 1


cdef void write_restored_disk(World* w, Member* m) noexcept nogil:
    m.hard.term = BREAK_TERM
    if not m.durable_entries.push(Entry(BREAK_TERM, BREAK_INDEX, NULL, ENTRY_HOST)):
        w.no_memory = True


cdef void check_version_is_new(World* w, const Member* m, uint64_t version) noexcept nogil:
    """Call with the version of a state that a client can see."""
    cdef uint64_t highest = <uint64_t>w.profile.began_ns // 1000
    if w.profile.restored and version <= highest:
        record_violation(w, VIOLATION_VERSION_REPEATED, m, 0, version, highest)
