"""The write-ahead log of one host: batches of records in preallocated segments, one sync for everything in a batch.

Records are buffered in their on-disk format; `wal_flush` writes once and syncs once. Hard state and entries of every group
share the batch, so they become durable together or not at all.

**Rotation.** A batch that does not fit begins the next segment: its first batch holds the *base* (every group's hard state,
snapshot position and last index) and then the batch itself. The file is written and synced under a temporary name, renamed,
the directory synced, and last the old segment gets a closing batch. So a segment that is visible has a complete first batch;
every segment but the last is closed; and older segments can be deleted as soon as no group's entries above its snapshot are
in them.

**A full disk.** Segments are preallocated, so a full disk shows up only when the next segment is created. The end of each
segment is reserved for that case, and takes batches without entries. So terms, votes and promises can still be stored, even
after a restart, and so can the snapshot records that allow old segments to be deleted. A batch with entries stops the log
with STORAGE_FULL, but its hard states are still written to the reserve.

**The mark.** After each sync, a member's log writes the batch's number to the mark (mark.pyx), without a second sync. Only a
batch that changes a term, a vote or a promise bound waits for the mark's sync: a member that forgets those breaks leases.

**A removed directory.** A deleted file can still be written and synced. So each flush ends by checking that the path still
refers to the file, which costs one `statx`.

**Failure.** After the first failure, every call returns the same error without touching the file. A failed sync is never
retried. The log is not thread-safe.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from tenure._core.blob cimport blob_new, blob_release
from tenure._core.crc32c cimport crc32c, crc32c_portable
from tenure._core.vec cimport Vec
from tenure._raft.types cimport MAX_MEMBERS, Configuration, Entry, HardState, Snapshot, entries_release
from tenure._storage.format cimport (
    FORMAT_VERSION, RECORD_ENTRY, RECORD_HARD_STATE, RECORD_IS_BASE, RECORD_LAST_INDEX, RECORD_OLDEST_NEEDED,
    RECORD_SNAPSHOT, SNAPSHOT_DISCARDS_LOG, BatchHeader, EntryPayload, HardStatePayload, RecordHeader, SegmentHeader,
    SnapshotPayload, file_header_checksum, padded,
)

import os

from tenure._storage import records as shapes
from tenure.errors import Closed, InvalidArgument


cdef extern from "<sys/random.h>" nogil:
    ssize_t getrandom(void* into, size_t size, unsigned int flags) noexcept

cdef enum:
    MIN_SEGMENT_BYTES = 16384
    MAX_PAYLOAD_BYTES = 1 << 30
    MAX_RETAINED_BATCH_BYTES = 1 << 22  # a larger buffer is freed after the flush


# ---- encoding records ----

cdef bint put_record(
        Vec[char]* into, uint16_t kind, uint8_t flags, uint8_t entry_kind, uint32_t group,
        const void* head, size_t head_size, const void* data, size_t size) noexcept nogil:
    """Append a record whose payload is `head` and then `data`, padded."""
    cdef RecordHeader header
    cdef uint64_t zeros = 0
    memset(&header, 0, sizeof(header))
    header.length = <uint32_t> (head_size + size)
    header.kind = kind
    header.flags = flags
    header.entry_kind = entry_kind
    header.group = group
    return (
        into.append(&header, sizeof(header)) and into.append(head, head_size) and into.append(data, size)
        and into.append(&zeros, padded(head_size + size) - (head_size + size))
    )


cdef bint put_hard_state(Vec[char]* into, uint8_t flags, uint32_t group, const HardState* hard) noexcept nogil:
    cdef HardStatePayload payload
    payload.term = hard.term
    payload.vote = hard.vote
    payload.commit = hard.commit
    payload.promise_bound_ns = hard.promise_bound_ns
    payload.founders = hard.founders
    payload.group_nonce = hard.group_nonce
    payload.lost_ack_term = hard.lost_ack_term
    payload.lost_ack_index = hard.lost_ack_index
    return put_record(into, RECORD_HARD_STATE, flags, 0, group, &payload, sizeof(payload), NULL, 0)


cdef bint put_number_record(Vec[char]* into, uint16_t kind, uint8_t flags, uint32_t group, uint64_t number) noexcept nogil:
    return put_record(into, kind, flags, 0, group, &number, sizeof(number), NULL, 0)


cdef bint put_snapshot(Vec[char]* into, uint8_t flags, uint32_t group, const Snapshot* snapshot) noexcept nogil:
    cdef uint64_t members[4 * MAX_MEMBERS]
    cdef SnapshotPayload payload
    cdef size_t count = 0, i
    payload.index = snapshot.index
    payload.term = snapshot.term
    payload.counts[0] = <uint16_t> snapshot.configuration.voters_count
    payload.counts[1] = <uint16_t> snapshot.configuration.outgoing_count
    payload.counts[2] = <uint16_t> snapshot.configuration.learners_count
    payload.counts[3] = <uint16_t> snapshot.configuration.learners_next_count
    payload.auto_leave = snapshot.configuration.auto_leave
    for i in range(payload.counts[0]):
        members[count + i] = snapshot.configuration.voters[i]
    count += payload.counts[0]
    for i in range(payload.counts[1]):
        members[count + i] = snapshot.configuration.outgoing[i]
    count += payload.counts[1]
    for i in range(payload.counts[2]):
        members[count + i] = snapshot.configuration.learners[i]
    count += payload.counts[2]
    for i in range(payload.counts[3]):
        members[count + i] = snapshot.configuration.learners_next[i]
    count += payload.counts[3]
    return put_record(into, RECORD_SNAPSHOT, flags, 0, group, &payload, sizeof(payload), members, count * 8)


cdef bint put_base_records(Wal* wal, Vec[char]* into, uint32_t* records) noexcept nogil:
    """Write the base, which summarises the earlier segments."""
    cdef size_t i
    cdef GroupLog* log
    for i in range(wal.groups.size):
        log = &wal.groups.data[i]
        if log.has_hard_state:
            if not put_hard_state(into, RECORD_IS_BASE, log.group, &log.hard):
                return False
            records[0] += 1
        if log.snapshot != NULL:
            if not put_snapshot(into, RECORD_IS_BASE, log.group, log.snapshot):
                return False
            records[0] += 1
        if not put_number_record(into, RECORD_LAST_INDEX, RECORD_IS_BASE, log.group, log.last_index):
            return False
        records[0] += 1
    return True


# ---- segments ----

cdef int begin_segment(Wal* wal, const Vec[char]* body, uint32_t body_records) noexcept nogil:
    """Create the next segment and switch to it. Its first batch holds the base and the records in `body`.

    Returns 0 or an errno. A failure before the rename changes nothing, and the old segment stays open.
    """
    cdef Vec[char] image
    cdef SegmentHeader* header
    cdef BatchHeader* batch
    cdef Wal next
    cdef uint32_t records = body_records
    cdef uint64_t capacity
    cdef char temporary[PATH_BYTES]
    cdef int result = -1
    cdef size_t head = sizeof(SegmentHeader) + sizeof(BatchHeader)
    memset(&image, 0, sizeof(image))
    memcpy(&next, wal, sizeof(Wal))     # shallow copy: `wal` still owns the buffers
    path_join(temporary, wal.directory.path, b"wal.new")
    if image.extend(head) == NULL or getrandom(&next.salt, sizeof(next.salt), 0) != sizeof(next.salt):
        image.release()
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, temporary)
    memset(image.data, 0, image.size)
    if not put_base_records(wal, &image, &records) or not image.append(body.data, body.size):
        image.release()
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, temporary)
    capacity = image.size + sizeof(BatchHeader)
    capacity = max(wal.segment_bytes, (capacity + capacity // 4 + 4095) & ~<uint64_t> 4095)
    next.sequence = wal.sequence + 1
    next.capacity = capacity
    next.tail = next.synced_offset = sizeof(SegmentHeader)
    # skip the number of the old segment's closing batch
    next.next_batch_number = wal.next_batch_number + (1 if wal.fd >= 0 else 0)
    header = <SegmentHeader*> image.data
    memcpy(header.magic, b"tenureWL", sizeof(header.magic))
    header.version = FORMAT_VERSION
    memcpy(header.cluster_id, wal.directory.cluster_id, 16)
    header.host_id = wal.directory.host_id
    header.sequence = next.sequence
    header.salt = next.salt
    header.capacity = capacity
    header.oldest_needed = wal.oldest_needed
    header.checksum = file_header_checksum(header, sizeof(SegmentHeader))
    next.previous_checksum = header.checksum
    batch = <BatchHeader*> (image.data + sizeof(SegmentHeader))
    batch_seal(&next, batch, image.size - head, records, 0)

    result = file_open(temporary, OPEN_CREATE, &next.fd)
    if result != 0:
        image.release()
        return result
    result = file_preallocate(next.fd, capacity)
    if result == 0:
        result = file_write(next.fd, image.data, image.size, 0)
    next.zeroed_offset = 0
    if result == 0:
        result = zero_ahead(&next, image.size, image.size)
    if result == 0 and wal.sync:
        result = file_sync(next.fd)
        wal.sync_count += 1
    next.tail = next.synced_offset = image.size
    next.previous_checksum = batch.checksum
    next.next_batch_number += 1
    image.release()
    if result != 0:
        file_close(next.fd)
        file_unlink(temporary)
        return result
    segment_path(wal, next.sequence, next.path)
    result = file_rename(temporary, next.path)
    if result == 0 and wal.sync:
        result = directory_sync(wal.directory.path)
        wal.sync_count += 1
    if result == 0 and wal.fd >= 0:
        result = segment_close(wal)
    if result != 0:
        # the new segment may already be visible; recovery handles that
        file_close(next.fd)
        wal_fail_errno(wal, result, 0, next.path)
        return result
    return switch_to_segment(wal, &next)


cdef int switch_to_segment(Wal* wal, const Wal* next) noexcept nogil:
    """Switch to the new segment, and record which entries the old one holds. Returns 0, or a code if the log failed."""
    cdef ClosedSegment closed
    cdef SegmentUse use
    cdef size_t i
    cdef bint kept = True
    if wal.fd >= 0:
        memset(&closed, 0, sizeof(closed))
        closed.sequence = wal.sequence
        closed.file_bytes = wal.capacity
        for i in range(wal.groups.size):
            use.group = wal.groups.data[i].group
            use.highest_index = wal.groups.data[i].last_index
            if use.highest_index > group_base_index(&wal.groups.data[i]) and not closed.uses.push(use):
                kept = False
        if not kept or not wal.closed_segments.push(closed):
            closed.uses.release()
            file_close(next.fd)
            return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
        file_close(wal.fd)
    wal.fd = next.fd
    wal.inode = 0
    wal.sequence = next.sequence
    wal.salt = next.salt
    wal.capacity = next.capacity
    wal.tail = next.tail
    wal.synced_offset = next.synced_offset
    wal.zeroed_offset = next.zeroed_offset
    wal.next_batch_number = next.next_batch_number
    wal.previous_checksum = next.previous_checksum
    wal.bytes += next.tail
    memcpy(wal.path, next.path, sizeof(wal.path))
    return 0


cdef bint segment_is_needed(Wal* wal, const ClosedSegment* closed, uint32_t* by) noexcept nogil:
    cdef size_t i
    cdef GroupLog* log
    for i in range(closed.uses.size):
        log = groups_find(&wal.groups, closed.uses.data[i].group, False)
        # entries above the current last index have been overwritten
        if log != NULL and min(closed.uses.data[i].highest_index, log.last_index) > group_base_index(log):
            by[0] = log.group
            return True
    return False


cdef uint64_t first_needed_segment(Wal* wal) noexcept nogil:
    cdef size_t i
    cdef uint32_t by
    for i in range(wal.closed_segments.size):
        if segment_is_needed(wal, &wal.closed_segments.data[i], &by):
            return wal.closed_segments.data[i].sequence
    return wal.sequence


cdef int delete_unneeded_segments(Wal* wal) noexcept nogil:
    """Delete the segments that a durable record declared unneeded, oldest first. Returns 0 or an errno."""
    cdef char path[PATH_BYTES]
    cdef size_t gone = 0, i
    cdef int result = 0
    while gone < wal.closed_segments.size and wal.closed_segments.data[gone].sequence < wal.oldest_needed:
        segment_path(wal, wal.closed_segments.data[gone].sequence, path)
        result = file_unlink(path)
        if result != 0:
            break
        gone += 1
    if gone == 0:
        return result
    for i in range(gone):
        wal.closed_segments.data[i].uses.release()
    wal.closed_segments.remove(0, gone)
    if result == 0 and wal.sync:
        result = directory_sync(wal.directory.path)
        wal.sync_count += 1
    return result


# ---- opening and closing ----

cdef Wal* wal_open(
        const Directory* directory, uint64_t segment_bytes, bint sync, StorageError* error) noexcept nogil:
    return open_log(directory, segment_bytes, sync, False, error)


cdef Wal* wal_open_marked(
        const Directory* directory, uint64_t segment_bytes, bint sync, StorageError* error) noexcept nogil:
    if not sync:
        mark_remove(directory)
    return open_log(directory, segment_bytes, sync, sync, error)


cdef Wal* open_log(
        const Directory* directory, uint64_t segment_bytes, bint sync, bint is_marked, StorageError* error) noexcept nogil:
    cdef Wal* wal = <Wal*> calloc(1, sizeof(Wal))
    cdef Vec[uint64_t] sequences
    cdef bint opened = False
    memset(error, 0, sizeof(StorageError))
    memset(&sequences, 0, sizeof(sequences))
    if wal == NULL:
        storage_error_set(error, STORAGE_MEMORY, 0, 0, directory.path)
        return NULL
    wal.directory = <Directory*> directory
    wal.segment_bytes = (max(segment_bytes, <uint64_t> MIN_SEGMENT_BYTES) + 4095) & ~<uint64_t> 4095
    wal.sync = sync
    wal.fd = -1
    wal.marked_batch = mark_read(directory) if is_marked else 0
    if reset_batch(wal) != STORAGE_OK:
        pass
    elif recovery_list_segments(wal, &sequences):
        if sequences.size:
            opened = recovery_run(wal, &sequences)
        elif directory.has_log:
            wal_fail(wal, STORAGE_BAD_DIRECTORY, 0, 0, directory.path)
        else:
            opened = begin_log(wal)
    sequences.release()
    if opened and is_marked:
        fail_on_mark_errno(wal, mark_open(&wal.mark, wal.directory, wal.next_batch_number - 1))
    if opened and wal.error.code == 0:
        fail_on_errno(wal, directory_set_has_log(wal.directory), directory.path)
    if opened and wal.error.code == 0:
        return wal
    memcpy(error, &wal.error, sizeof(StorageError))
    wal_close(wal)
    return NULL


cdef bint begin_log(Wal* wal) noexcept nogil:
    """Create the first segment of a new log."""
    cdef Vec[char] nothing
    memset(&nothing, 0, sizeof(nothing))
    wal.next_batch_number = 1
    wal.oldest_needed = 1
    return fail_on_errno(wal, begin_segment(wal, &nothing, 0), wal.directory.path) == STORAGE_OK


cdef int fail_on_errno(Wal* wal, int errno_value, const char* path) noexcept nogil:
    """Stop the log unless `errno_value` is 0. Returns the log's code."""
    return wal.error.code if errno_value == 0 else wal_fail_errno(wal, errno_value, 0, path)


cdef int fail_on_mark_errno(Wal* wal, int errno_value) noexcept nogil:
    """Like `fail_on_errno`, for an operation on the mark."""
    cdef char path[PATH_BYTES]
    if errno_value == 0:
        return wal.error.code
    mark_path(wal.directory, path)
    return wal_fail_errno(wal, errno_value, 0, path)


cdef int wal_sync_mark(Wal* wal) noexcept nogil:
    return wal.error.code if wal.error.code != 0 else fail_on_mark_errno(wal, mark_sync(&wal.mark))


cdef void wal_close(Wal* wal) noexcept nogil:
    cdef size_t i
    if wal == NULL:
        return
    wal_forget_recovered(wal)
    wal_sync_mark(wal)
    mark_close(&wal.mark)
    if wal.fd >= 0:
        file_close(wal.fd)
    for i in range(wal.closed_segments.size):
        wal.closed_segments.data[i].uses.release()
    wal.closed_segments.release()
    groups_release(&wal.groups)
    wal.batch.release()
    free(wal)


# ---- recovery results ----

cdef size_t wal_recovered_count(Wal* wal) noexcept nogil:
    return wal.recovered.size


cdef RecoveredGroup* wal_recovered(Wal* wal, size_t i) noexcept nogil:
    return &wal.recovered.data[i]


cdef void wal_forget_recovered(Wal* wal) noexcept nogil:
    cdef size_t i
    for i in range(wal.recovered.size):
        entries_release(&wal.recovered.data[i].entries)
    wal.recovered.release()


cdef uint64_t wal_torn_offset(Wal* wal) noexcept nogil:
    return wal.torn_offset


# ---- writing ----

cdef int reset_batch(Wal* wal) noexcept nogil:
    cdef size_t i
    if wal.batch.capacity > MAX_RETAINED_BATCH_BYTES:
        wal.batch.release()
    wal.batch.clear()
    if wal.batch.extend(sizeof(BatchHeader)) == NULL:
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
    wal.record_count = 0
    wal.has_entries = wal.has_snapshots = wal.has_vote = False
    for i in range(wal.groups.size):
        if wal.groups.data[i].hard_changed:
            wal.groups.data[i].durable_commit = wal.groups.data[i].hard.commit
            wal.groups.data[i].hard_changed = False
    return STORAGE_OK


cdef int wal_add(Wal* wal, uint32_t group, const HardState* hard, const Entry* entries, size_t count) noexcept nogil:
    cdef size_t i
    cdef GroupLog* log
    cdef const Entry* entry
    cdef EntryPayload head
    cdef size_t size
    if wal.error.code != 0:
        return wal.error.code
    log = groups_find(&wal.groups, group, True)
    if log == NULL:
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
    if hard != NULL:
        if hard.term != log.hard.term or hard.vote != log.hard.vote or hard.promise_bound_ns != log.hard.promise_bound_ns:
            wal.has_vote = True
        memcpy(&log.hard, hard, sizeof(HardState))
        log.has_hard_state = log.hard_changed = True
        if not put_hard_state(&wal.batch, 0, group, hard):
            return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
        wal.record_count += 1
    for i in range(count):
        entry = &entries[i]
        size = entry.data.size if entry.data != NULL else 0
        if entry.index <= group_base_index(log):
            continue            # already covered by the snapshot
        if not group_can_append(log, entry) or (i > 0 and entry.index != entries[i - 1].index + 1) or size > MAX_PAYLOAD_BYTES:
            return wal_fail(wal, STORAGE_MISUSE, 0, entry.index, wal.path)
        head.term = entry.term
        head.index = entry.index
        if not group_append(log, entry) or not put_record(
                &wal.batch, RECORD_ENTRY, 0, entry.kind, group, &head, sizeof(head),
                entry.data.bytes() if size else NULL, size):
            return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
        wal.record_count += 1
        wal.has_entries = True
    return STORAGE_OK


cdef int wal_add_snapshot(Wal* wal, uint32_t group, const Snapshot* snapshot) noexcept nogil:
    cdef GroupLog* log
    cdef bint voids = False
    if wal.error.code != 0:
        return wal.error.code
    log = groups_find(&wal.groups, group, True)
    if log == NULL:
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
    if snapshot.index < group_base_index(log):
        return STORAGE_OK       # a newer snapshot is already recorded
    if (
            not group_set_snapshot(log, snapshot, &voids)
            or not put_snapshot(&wal.batch, SNAPSHOT_DISCARDS_LOG if voids else 0, group, log.snapshot)):
        return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
    wal.record_count += 1
    wal.has_snapshots = True
    return STORAGE_OK


cdef int write_hard_states_only(Wal* wal) noexcept nogil:
    """On a full disk, write only this batch's terms, votes and promises to the reserve. Returns 0 or an errno.

    Its commit indexes are left out. They may refer to entries of this batch, while the disk has another leader's
    entries at those indexes, which a restart would then treat as committed.
    """
    cdef size_t i
    cdef GroupLog* log
    cdef HardState hard
    cdef uint32_t records = 0
    wal.batch.size = sizeof(BatchHeader)
    for i in range(wal.groups.size):
        log = &wal.groups.data[i]
        if log.hard_changed:
            hard = log.hard
            hard.commit = log.durable_commit
            if not put_hard_state(&wal.batch, 0, log.group, &hard):
                return -1
            records += 1
    if records == 0 or not batch_fits(wal, 0):
        return 0
    batch_seal(wal, <BatchHeader*> wal.batch.data, wal.batch.size - sizeof(BatchHeader), records, 0)
    return batch_write(wal, <BatchHeader*> wal.batch.data)


cdef bint batch_fits(const Wal* wal, uint64_t spared) noexcept nogil:
    """Whether the batch fits in the segment, leaving `spared` bytes plus space for the closing batch."""
    return wal.tail + wal.batch.size + sizeof(BatchHeader) + spared <= wal.capacity


cdef int write_batch(Wal* wal) noexcept nogil:
    batch_seal(wal, <BatchHeader*> wal.batch.data, wal.batch.size - sizeof(BatchHeader), wal.record_count, 0)
    return batch_write(wal, <BatchHeader*> wal.batch.data)


cdef int wal_check_not_removed(Wal* wal) noexcept nogil:
    if wal.error.code == 0 and wal.fd >= 0 and file_was_removed(wal.fd, wal.path, &wal.inode):
        return wal_fail(wal, STORAGE_REMOVED, 0, 0, wal.path)
    return wal.error.code


cdef int write_or_rotate(Wal* wal) noexcept nogil:
    """Write and sync the batch, rotating the segment if needed. Any result but STORAGE_OK means that the log has failed."""
    cdef int result
    cdef Vec[char] body
    if batch_fits(wal, segment_reserve_bytes(wal.capacity)):
        result = write_batch(wal)
        return STORAGE_OK if result == 0 else wal_fail_errno(wal, result, wal.tail, wal.path)
    if wal_check_not_removed(wal) != STORAGE_OK:  # the path may lead into another member's directory by now
        return wal.error.code
    body.borrow(wal.batch.data + sizeof(BatchHeader), wal.batch.size - sizeof(BatchHeader))
    body.size = body.capacity
    result = begin_segment(wal, &body, wal.record_count)
    if result == 0 or wal.error.code != 0:
        return wal.error.code
    if storage_code_from_errno(result) != STORAGE_FULL:
        return wal_fail_errno(wal, result, 0, wal.path)
    if wal.has_entries:
        write_hard_states_only(wal)     # best effort: the result is STORAGE_FULL either way
        return wal_fail(wal, STORAGE_FULL, result, wal.tail, wal.path)
    if not batch_fits(wal, 0):
        return wal_fail(wal, STORAGE_FULL, result, wal.tail, wal.path)
    result = write_batch(wal)
    return STORAGE_OK if result == 0 else wal_fail_errno(wal, result, wal.tail, wal.path)


cdef int wal_flush(Wal* wal) noexcept nogil:
    cdef uint64_t needed
    cdef int result
    if wal.error.code != 0:
        return wal.error.code
    if wal.record_count == 0:
        return STORAGE_OK
    needed = first_needed_segment(wal) if wal.has_snapshots else wal.oldest_needed
    if needed != wal.oldest_needed:
        if not put_number_record(&wal.batch, RECORD_OLDEST_NEEDED, 0, 0, needed):
            return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
        wal.record_count += 1
    if write_or_rotate(wal) != STORAGE_OK or wal_check_not_removed(wal) != STORAGE_OK:
        return wal.error.code
    if fail_on_mark_errno(wal, mark_write(&wal.mark, wal.directory, wal.next_batch_number - 1)) != STORAGE_OK:
        return wal.error.code
    if wal.has_vote and wal_sync_mark(wal) != STORAGE_OK:
        return wal.error.code
    if needed != wal.oldest_needed:
        wal.oldest_needed = needed
        result = delete_unneeded_segments(wal)
        if result != 0:
            return wal_fail_errno(wal, result, 0, wal.directory.path)
    return reset_batch(wal)


cdef int wal_compact(Wal* wal) noexcept nogil:
    """Delete the segments that no group needs. A flush with a snapshot record does this automatically."""
    if wal.error.code == 0 and first_needed_segment(wal) != wal.oldest_needed:
        if not put_number_record(&wal.batch, RECORD_OLDEST_NEEDED, 0, 0, wal.oldest_needed):
            return wal_fail(wal, STORAGE_MEMORY, 0, 0, wal.path)
        wal.record_count += 1
        wal.has_snapshots = True        # so that the flush checks for unneeded segments
    return wal_flush(wal)


cdef size_t wal_segment_count(Wal* wal, uint32_t* pinned_by) noexcept nogil:
    if wal.closed_segments.size:
        segment_is_needed(wal, &wal.closed_segments.data[0], pinned_by)
    return wal.closed_segments.size + 1


cdef uint64_t wal_file_bytes(const Wal* wal) noexcept nogil:
    cdef uint64_t total = wal.capacity
    cdef size_t i
    for i in range(wal.closed_segments.size):
        total += wal.closed_segments.data[i].file_bytes
    return total


cdef const StorageError* wal_error(Wal* wal) noexcept nogil:
    return &wal.error


cdef uint64_t wal_sync_count(Wal* wal) noexcept nogil:
    return wal.sync_count


cdef uint64_t wal_bytes(Wal* wal) noexcept nogil:
    return wal.bytes


# ---- Python interface, for tests and tools ----

cdef object recovered_group_to_python(RecoveredGroup* found):
    cdef size_t i
    cdef Entry* entry
    cdef Configuration* members = &found.snapshot.configuration
    snapshot = None
    if found.has_snapshot:
        snapshot = shapes.Snapshot(
            found.snapshot.index, found.snapshot.term, ids_to_python(members.voters, members.voters_count),
            ids_to_python(members.outgoing, members.outgoing_count), ids_to_python(members.learners, members.learners_count),
            ids_to_python(members.learners_next, members.learners_next_count), bool(members.auto_leave))
    entries = []
    for i in range(found.entries.size):
        entry = &found.entries.data[i]
        data = entry.data.bytes()[:entry.data.size] if entry.data != NULL else b""
        entries.append(shapes.Entry(entry.term, entry.index, data, entry.kind))
    hard = shapes.HardState(
        found.hard.term, found.hard.vote, found.hard.commit, found.hard.promise_bound_ns, found.hard.founders,
        found.hard.group_nonce, found.hard.lost_ack_term, found.hard.lost_ack_index)
    return shapes.RecoveredGroup(hard, snapshot, entries)


@cython.final
cdef class WriteAheadLog:
    """A host's directory and its log, opened together. Not thread-safe.

    Storage failures raise subclasses of `StorageError`. After a failure, every call raises the same error. With
    `marked`, the sync mark is checked and maintained as in a group of three members.
    """

    cdef Directory* directory
    cdef Wal* wal

    def __cinit__(
            self, path, bytes cluster_id not None, uint64_t host_id, *, uint64_t segment_bytes=1 << 26, bint sync=True,
            bint marked=False):
        cdef StorageError error
        cdef bytes name = os.fsencode(path)
        cdef const char* c_path = name
        cdef const uint8_t* c_cluster = cluster_id
        if len(cluster_id) != 16:
            raise InvalidArgument("the cluster id must be 16 bytes long")
        with nogil:
            self.directory = directory_open(c_path, c_cluster, host_id, sync, &error)
        if self.directory == NULL:
            raise storage_exception(&error)
        with nogil:
            if marked:
                self.wal = wal_open_marked(self.directory, segment_bytes, sync, &error)
            else:
                self.wal = wal_open(self.directory, segment_bytes, sync, &error)
        if self.wal == NULL:
            raise storage_exception(&error)

    def __dealloc__(self):
        wal_close(self.wal)
        directory_close(self.directory)

    cdef Wal* alive(self) except NULL:
        if self.wal == NULL:
            raise Closed("the log is closed")
        return self.wal

    cdef int check(self, int code) except -1:
        if code != STORAGE_OK:
            raise storage_exception(wal_error(self.wal))
        return 0

    def add(self, uint32_t group, *, hard=None, entries=()) -> None:
        """Add a hard state (the first four of its fields, or all), entries (term, index, data[, kind]) or both to the batch."""
        cdef Wal* wal = self.alive()
        cdef HardState state
        cdef Vec[Entry] gathered
        cdef Entry entry
        cdef int code
        memset(&gathered, 0, sizeof(gathered))
        if hard is not None:
            memset(&state, 0, sizeof(state))
            state.term, state.vote, state.commit, state.promise_bound_ns = hard[:4]
            if len(hard) > 4:
                state.founders, state.group_nonce, state.lost_ack_term, state.lost_ack_index = hard[4:]
        try:
            for item in entries:
                entry.term, entry.index = item[0], item[1]
                entry.kind = item[3] if len(item) > 3 else 0
                entry.data = NULL
                if len(item) > 2 and item[2]:
                    entry.data = blob_new(item[2], len(item[2]))
                    if entry.data == NULL:
                        raise MemoryError()
                if not gathered.push(entry):
                    blob_release(entry.data)
                    raise MemoryError()
            code = wal_add(wal, group, &state if hard is not None else NULL, gathered.data, gathered.size)
        finally:
            entries_release(&gathered)
        self.check(code)

    def add_snapshot(
            self, uint32_t group, uint64_t index, uint64_t term, voters=(), outgoing=(), learners=(),
            learners_next=(), bint auto_leave=False) -> None:
        """Record that a snapshot at this position is durable, and that the group's log starts after it."""
        cdef Wal* wal = self.alive()
        cdef Snapshot snapshot
        memset(&snapshot, 0, sizeof(snapshot))
        snapshot.index = index
        snapshot.term = term
        snapshot.configuration.voters_count = fill_ids(snapshot.configuration.voters, voters)
        snapshot.configuration.outgoing_count = fill_ids(snapshot.configuration.outgoing, outgoing)
        snapshot.configuration.learners_count = fill_ids(snapshot.configuration.learners, learners)
        snapshot.configuration.learners_next_count = fill_ids(snapshot.configuration.learners_next, learners_next)
        snapshot.configuration.auto_leave = auto_leave
        self.check(wal_add_snapshot(wal, group, &snapshot))

    def flush(self) -> None:
        """Make everything that was added durable: one write, one sync."""
        cdef Wal* wal = self.alive()
        cdef int code
        with nogil:
            code = wal_flush(wal)
        self.check(code)

    def compact(self) -> None:
        """Flush, and delete the segments that no group needs."""
        cdef Wal* wal = self.alive()
        cdef int code
        with nogil:
            code = wal_compact(wal)
        self.check(code)

    def recovered(self) -> dict[int, shapes.RecoveredGroup]:
        """Return the state that was recovered when the log was opened, by group."""
        cdef Wal* wal = self.alive()
        cdef size_t i
        return {
            wal_recovered(wal, i).group: recovered_group_to_python(wal_recovered(wal, i))
            for i in range(wal_recovered_count(wal))
        }

    @property
    def torn_offset(self) -> int:
        """The offset at which recovery truncated a torn tail, or 0."""
        return wal_torn_offset(self.alive())

    @property
    def syncs(self) -> int:
        return wal_sync_count(self.alive())

    @property
    def bytes_written(self) -> int:
        return wal_bytes(self.alive())

    @property
    def path(self) -> str:
        """The path of the current segment."""
        return os.fsdecode(self.alive().path)

    @property
    def tail(self) -> int:
        """Where the next batch goes in the current segment."""
        return self.alive().tail

    @property
    def segments(self) -> int:
        cdef uint32_t group = 0
        return wal_segment_count(self.alive(), &group)

    @property
    def pinned_by(self) -> int | None:
        """The group that keeps the oldest segment alive because it lacks a snapshot."""
        cdef uint32_t group = 0
        return group if wal_segment_count(self.alive(), &group) > 1 else None

    @property
    def member_id(self) -> int:
        """This host's member id: the host id, unless the group assigned another."""
        self.alive()
        return self.directory.member_id

    def identify(self, uint64_t member_id, uint64_t start_counter) -> None:
        """Durably set the member id and the start counter."""
        cdef StorageError error
        cdef int result
        self.alive()
        with nogil:
            result = directory_set_identity(self.directory, member_id, start_counter)
        if result != 0:
            storage_error_set(&error, storage_code_from_errno(result), result, 0, self.directory.path)
            raise storage_exception(&error)

    @property
    def start_counter(self) -> int:
        self.alive()
        return self.directory.start_counter

    @property
    def fresh(self) -> bool:
        """Whether the directory was empty, meaning that this host has never joined a group."""
        self.alive()
        return self.directory.was_empty

    def close(self) -> None:
        """Close the log and unlock the directory. Unflushed records are lost."""
        wal_close(self.wal)
        self.wal = NULL
        directory_close(self.directory)
        self.directory = NULL

    def __enter__(self) -> WriteAheadLog:
        return self

    def __exit__(self, *_) -> None:
        self.close()


def crc32c_of(data, uint32_t seed=0, *, bint portable=False) -> int:
    """Returns the format's checksum of a bytes-like object. With `portable`, it uses tables instead of CPU instructions."""
    cdef Py_buffer view     # a typed memoryview would triple this module's compile time
    cdef uint32_t checksum
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    checksum = crc32c_portable(seed, view.buf, view.len) if portable else crc32c(seed, view.buf, view.len)
    PyBuffer_Release(&view)
    return checksum
