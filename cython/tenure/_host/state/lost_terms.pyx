"""Advances a sole voter's term past the terms of its snapshots.

A log without a mark (_storage/mark.pyx), as with `fsync="never"`, can lose its end unnoticed. A sole voter cannot learn the
lost terms from other voters. If it reused one, its new entries could be mistaken for the lost ones, which a snapshot may have.

The voters are counted in the first group's newest configuration, even if it is uncommitted, because the commit index may have
been lost too. In a joint configuration, only the incoming voters count.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._raft.compiled cimport ChangeResult, change_apply, conf_change_decode, configuration_is_sane, founding_decode
from tenure._raft.types cimport OK, ConfChange, Configuration, Entry, is_change
from tenure._storage.compiled cimport (
    Directory, RecoveredGroup, SnapshotName, SnapshotSource, StorageError, Wal, snapshot_list, snapshot_open,
    snapshot_source_close, wal_add, wal_flush,
)


cdef void replay_change(Configuration* configuration, const Entry* entry) noexcept nogil:
    cdef Configuration founders
    cdef ConfChange change
    cdef ChangeResult changed
    if founding_decode(entry, NULL, &founders) == OK:
        configuration[0] = founders
    elif (
            conf_change_decode(entry, &change) == OK and configuration_is_sane(configuration)
            and change_apply(configuration, &change, &changed) == OK):
        configuration[0] = changed.configuration


cdef void replay_log_changes(BaseConfiguration* newest, const RecoveredGroup* log) noexcept nogil:
    cdef const Entry* entry
    cdef size_t i
    if log.has_snapshot and log.snapshot.index > newest.index:
        newest.configuration = log.snapshot.configuration
        newest.index = log.snapshot.index
    for i in range(log.entries.size):
        entry = &log.entries.data[i]
        if entry.index > newest.index:
            newest.index = entry.index
            if is_change(entry):
                replay_change(&newest.configuration, entry)


cdef void use_newer_snapshot(BaseConfiguration* newest, const Directory* directory) noexcept nogil:
    """Use a snapshot file's configuration if it is newer than what remains of the log."""
    cdef Vec[SnapshotName] names
    cdef SnapshotSource* source
    cdef StorageError error
    cdef size_t i
    memset(&names, 0, sizeof(names))
    snapshot_list(directory, 0, &names, &error)
    for i in range(names.size):
        source = snapshot_open(directory, 0, &names.data[i], &error) if names.data[i].index > newest.index else NULL
        if source != NULL:
            newest.configuration = source.snapshot.configuration
            newest.index = source.snapshot.index
            snapshot_source_close(source)
    names.release()


cdef bint starts_as_sole_voter(const Wal* wal, const BaseConfiguration* base) noexcept nogil:
    cdef BaseConfiguration newest = base[0]
    if wal.recovered.size and wal.recovered.data[0].group == 0:
        replay_log_changes(&newest, &wal.recovered.data[0])
    use_newer_snapshot(&newest, wal.directory)
    return newest.configuration.voters_count == 1 and newest.configuration.voters[0] == wal.directory.member_id


cdef uint64_t max_snapshot_term(uint64_t term, const Directory* directory, uint32_t group) noexcept nogil:
    """The highest of `term` and the terms of the group's snapshots. A file's name counts only if its header agrees."""
    cdef Vec[SnapshotName] names
    cdef SnapshotSource* source
    cdef StorageError error
    cdef size_t i
    memset(&names, 0, sizeof(names))
    snapshot_list(directory, group, &names, &error)     # errors are reported later, when the state is loaded
    for i in range(names.size):
        source = snapshot_open(directory, group, &names.data[i], &error) if names.data[i].term > term else NULL
        if source != NULL:
            term = source.snapshot.term
            snapshot_source_close(source)
    names.release()
    return term


cdef int skip_lost_terms(Wal* wal, const BaseConfiguration* base) noexcept nogil:
    cdef RecoveredGroup* group
    cdef uint64_t term
    cdef size_t i
    for i in range(wal.recovered.size):
        group = &wal.recovered.data[i]
        term = max_snapshot_term(group.hard.term, wal.directory, group.group)
        if 0 < group.hard.term < term and starts_as_sole_voter(wal, base):
            group.hard.term = term
            group.hard.vote = 0
            wal_add(wal, group.group, &group.hard, NULL, 0)     # errors are reported by the flush
    return wal_flush(wal)
