"""Runs log recovery for the fuzz targets, and checks its result or its refusal."""

from libc.stdint cimport INT64_MAX, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset, strlen, strncmp

from tenure._raft.types cimport Configuration, Entry, HardState, Snapshot, entry_bytes
from tenure._storage.compiled cimport (
    STORAGE_BAD_DIRECTORY, STORAGE_CORRUPT, STORAGE_FOREIGN, STORAGE_NEWER_FORMAT, STORAGE_OK, Directory, GroupLog,
    RecoveredGroup, StorageError, Wal, groups_find, wal_add, wal_close, wal_flush, wal_open, wal_recovered,
)

cdef enum:
    HOST_ID = 7


cdef void init_memory_directory(Directory* directory, bint has_log) noexcept nogil:
    """Set up an in-memory directory with the host and cluster ids that `tests/fuzz` uses."""
    cdef int i
    memset(directory, 0, sizeof(Directory))
    memcpy(directory.path, memory_path(), strlen(memory_path()) + 1)
    directory.lock_fd = -1
    directory.start_counter = 1
    directory.sync = True
    directory.has_log = has_log
    for i in range(16):
        directory.cluster_id[i] = <uint8_t> i
    directory.host_id = HOST_ID


cdef uint64_t digest_ids(uint64_t digest, const uint64_t* ids, int count) noexcept nogil:
    digest = digest_number(digest, <uint64_t> count)
    return digest_bytes(digest, ids, <size_t> count * 8)


cdef uint64_t digest_configuration(uint64_t digest, const Configuration* c) noexcept nogil:
    digest = digest_ids(digest, c.voters, c.voters_count)
    digest = digest_ids(digest, c.outgoing, c.outgoing_count)
    digest = digest_ids(digest, c.learners, c.learners_count)
    digest = digest_ids(digest, c.learners_next, c.learners_next_count)
    return digest_number(digest, 1 if c.auto_leave else 0)


cdef uint64_t digest_group(
        uint64_t digest, uint32_t group, const HardState* hard, const Snapshot* snapshot, const Entry* entries, size_t count
) noexcept nogil:
    cdef size_t i
    cdef const Entry* entry
    if (
            snapshot == NULL and count == 0 and hard.term == 0 and hard.vote == 0 and hard.commit == 0
            and hard.promise_bound_ns == 0 and hard.founders == 0 and hard.group_nonce == 0 and hard.lost_ack_term == 0
            and hard.lost_ack_index == 0):
        return digest
    digest = digest_number(digest, group)
    digest = digest_number(digest, hard.term)
    digest = digest_number(digest, hard.vote)
    digest = digest_number(digest, hard.commit)
    digest = digest_number(digest, <uint64_t> hard.promise_bound_ns)
    digest = digest_number(digest, hard.founders)
    digest = digest_number(digest, hard.group_nonce)
    digest = digest_number(digest, hard.lost_ack_term)
    digest = digest_number(digest, hard.lost_ack_index)
    if snapshot != NULL:
        digest = digest_number(digest, 1)
        digest = digest_number(digest, snapshot.index)
        digest = digest_number(digest, snapshot.term)
        digest = digest_configuration(digest, &snapshot.configuration)
    digest = digest_number(digest, count)
    for i in range(count):
        entry = &entries[i]
        digest = digest_number(digest, entry.term)
        digest = digest_number(digest, entry.index)
        digest = digest_number(digest, entry.kind)
        digest = digest_bytes(digest, entry.data.bytes() if entry.data != NULL else NULL, entry_bytes(entry))
    return digest


cdef uint64_t digest_recovered(Wal* wal) noexcept nogil:
    """Hash the recovered state, ignoring empty groups."""
    cdef uint64_t digest = DIGEST_START
    cdef RecoveredGroup* found
    cdef size_t i
    for i in range(wal.recovered.size):
        found = wal_recovered(wal, i)
        digest = digest_group(
            digest, found.group, &found.hard, &found.snapshot if found.has_snapshot else NULL, found.entries.data,
            found.entries.size)
    return digest


cdef const char* check_refusal(MemoryFolder* folder, uint64_t changes_before, const StorageError* error) noexcept nogil:
    """Check that a failed recovery changed nothing and reported the cause and location."""
    cdef size_t length = strlen(memory_path())
    cdef MemoryFile* file
    if folder.out_of_memory:
        return NULL
    if folder.changes != changes_before:
        return b"a recovery that was refused has changed a file"
    if folder.open_handles != 0:
        return b"a recovery that was refused has left a file open"
    if error.code not in (STORAGE_CORRUPT, STORAGE_NEWER_FORMAT, STORAGE_FOREIGN, STORAGE_BAD_DIRECTORY):
        return b"damage is not reported as damage"
    if strncmp(error.path, memory_path(), length) != 0:
        return b"a refusal does not name a path in the folder"
    if error.code == STORAGE_CORRUPT:
        file = memory_find(folder, error.path + length + 1) if error.path[length] == c"/" else NULL
        if file == NULL:
            return b"damage is reported in a file that does not exist"
        if error.offset > file.bytes.size:
            return b"damage is reported at an offset behind the end of its file"
    return NULL


cdef bint entries_are_contiguous(const RecoveredGroup* found) noexcept nogil:
    """Whether a group's entries follow its snapshot without a gap."""
    cdef uint64_t next_index = found.snapshot.index + 1 if found.has_snapshot else 1
    cdef size_t i
    for i in range(found.entries.size):
        if found.entries.data[i].index != next_index + i:
            return False
    return True


cdef const char* append_probe_entry(Wal* wal, uint32_t* group, uint64_t* index) noexcept nogil:
    """Append an entry and a hard state to the last group. Sets `index`, to 0 on overflow."""
    cdef GroupLog* log
    cdef Entry entry
    cdef HardState hard
    memset(&entry, 0, sizeof(entry))
    memset(&hard, 0, sizeof(hard))
    group[0] = wal.recovered.data[wal.recovered.size - 1].group if wal.recovered.size else 3
    log = groups_find(&wal.groups, group[0], False)
    index[0] = (log.last_index if log != NULL else 0) + 1
    entry.index = index[0]
    entry.term = log.terms.data[log.terms.size - 1].term if log != NULL and log.terms.size else 1
    hard.term = 77
    if wal_add(wal, group[0], &hard, &entry, 1 if index[0] else 0) != STORAGE_OK or wal_flush(wal) != STORAGE_OK:
        return b"a recovered log takes nothing more"
    return NULL


cdef const char* check_probe_entry(Wal* wal, uint32_t group, uint64_t index) noexcept nogil:
    cdef RecoveredGroup* found
    cdef size_t i
    for i in range(wal.recovered.size):
        found = wal_recovered(wal, i)
        if found.group == group:
            if found.hard.term != 77:
                return b"a hard state that was written after a recovery is lost"
            if index and (
                    found.entries.size == 0 or found.entries.data[found.entries.size - 1].index != index):
                return b"an entry that was written after a recovery is lost"
            return NULL
    return b"a group that was written after a recovery is lost"


cdef const char* check_reopen_and_append(MemoryFolder* folder, Directory* directory, uint64_t digest) noexcept nogil:
    """Check that a second recovery finds the same state and that the log accepts writes."""
    cdef StorageError error
    cdef Wal* wal
    cdef const char* violation = NULL
    cdef uint32_t group = 0
    cdef uint64_t index = 0
    cdef size_t i
    wal = wal_open(directory, SEGMENT_BYTES, True, &error)
    if wal == NULL:
        if folder.out_of_memory:
            return NULL
        return b"what one recovery found whole and repaired, the next one refuses"
    if digest_recovered(wal) != digest:
        violation = b"two recoveries, one after the other, find different states"
    elif wal.torn_offset != 0:
        violation = b"a torn tail was cut, and is there again"
    for i in range(wal.recovered.size):
        if violation == NULL and not entries_are_contiguous(wal_recovered(wal, i)):
            violation = b"recovered entries leave a gap"
    # Batches are numbered from 1, so only a forged log has numbers so high that the next write could overflow them.
    cdef bint is_forged = wal.next_batch_number > <uint64_t> INT64_MAX
    if violation == NULL and not is_forged:
        violation = append_probe_entry(wal, &group, &index)
    wal_close(wal)
    if folder.out_of_memory:
        return NULL
    if violation != NULL or is_forged:
        return violation
    wal = wal_open(directory, SEGMENT_BYTES, True, &error)
    if wal == NULL:
        if folder.out_of_memory:
            return NULL
        return b"a log that was recovered and written to cannot be opened again"
    violation = check_probe_entry(wal, group, index)
    wal_close(wal)
    if violation == NULL and folder.open_handles != 0:
        violation = b"a log that was closed has left a file open"
    return violation
