"""Fuzz targets for log recovery.

`log`      The input is an archive of log files (see `tests/fuzz/archive.py`). Recovery must either report the error and its
           location without changing any file, or succeed repeatably and leave a writable log.
`history`  The input lists corruptions, then the hard states, entries, snapshots and flushes to write before applying them.
           A model records each flushed state. Without corruption, recovery must find the last state; after a torn final
           write, one of the last two. Otherwise it must find some recorded state, never a mixture, or fail as above.

Run one target at a time: the in-memory folder replaces the file seam of the whole process.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy, memmove, memset

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.crc32c cimport crc32c
from tenure._core.vec cimport Vec
from tenure._raft.types cimport Entry, HardState, Snapshot, entries_push, entries_release
from tenure._storage.compiled cimport (
    STORAGE_OK, Directory, StorageError, Wal, wal_add, wal_add_snapshot, wal_close, wal_flush, wal_open,
)
from tenure._storage.format cimport BATCH_MAGIC, BatchHeader, SegmentHeader, batch_header_checksum, file_header_checksum

cdef enum:
    MAX_FILES = 8
    MAX_FILE_BYTES = 1 << 17
    ARCHIVE_HEAD_BYTES = 11     # kind 1, sequence 2, size 4, stored 4
    GROUPS = 3
    FOLDER_IMAGES = 4           # old copies of the folder that `damage_files` can restore
    MAX_DAMAGES = 3
    MAX_LOG_STEPS = 200


# ---- the `log` target

cdef void format_file_name(char* into, size_t size, uint8_t kind, uint16_t sequence) noexcept nogil:
    if kind & 1:
        snprintf(into, size, b"wal.new")
    else:
        snprintf(into, size, b"wal-%016llx.log", <unsigned long long> sequence)


cdef bint unpack_archive(MemoryFolder* folder, const char* data, size_t size) noexcept nogil:
    cdef Cursor cursor
    cdef char name[32]
    cdef uint8_t kind
    cdef uint16_t sequence
    cdef uint32_t file_bytes, stored
    cursor.at = data
    cursor.end = data + size
    while bytes_left(&cursor) >= ARCHIVE_HEAD_BYTES and folder.files.size < MAX_FILES:
        kind = read_u8(&cursor)
        sequence = read_u16(&cursor)
        file_bytes = min(read_u32(&cursor), <uint32_t> MAX_FILE_BYTES)
        stored = read_u32(&cursor)
        stored = <uint32_t> min(<size_t> stored, bytes_left(&cursor))
        format_file_name(name, sizeof(name), kind, sequence)
        if memory_put(folder, name, cursor.at, min(stored, <uint32_t> MAX_FILE_BYTES), file_bytes) == NULL:
            return False
        cursor.at += stored
    return True


cdef const char* fuzz_log(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef MemoryFolder folder
    cdef Directory directory
    cdef StorageError error
    cdef Wal* wal
    cdef const char* violation = NULL
    cdef uint64_t digest
    cdef size_t i
    memory_begin(&folder)
    init_memory_directory(&directory, True)
    if unpack_archive(&folder, data, size):
        memory_mount(&folder)
        wal = wal_open(&directory, SEGMENT_BYTES, True, &error)
        if wal == NULL:
            violation = check_refusal(&folder, 0, &error)
        else:
            for i in range(wal.recovered.size):
                accepted[0] += 1 + wal.recovered.data[i].entries.size
            digest = digest_recovered(wal)
            wal_close(wal)
            violation = check_reopen_and_append(&folder, &directory, digest)
        memory_unmount()
    memory_release(&folder)
    return violation


cdef void reseal_segment(
        char* segment, size_t size, uint32_t* random, uint64_t* number) noexcept nogil:
    """Repairs the headers, chain and checksums of one segment, batch by batch, and occasionally leaves an error."""
    cdef SegmentHeader header
    cdef BatchHeader batch
    cdef size_t at = sizeof(SegmentHeader), body
    cdef uint32_t previous
    if size < sizeof(SegmentHeader):
        return
    memcpy(&header, segment, sizeof(header))
    if next_random(random) % 16 != 0:
        header.checksum = file_header_checksum(&header, sizeof(header))
    memcpy(segment, &header, sizeof(header))
    previous = header.checksum
    while size - at >= sizeof(BatchHeader):
        memcpy(&batch, segment + at, sizeof(batch))
        if batch.magic != BATCH_MAGIC and next_random(random) % 8 != 0:
            break
        batch.magic = BATCH_MAGIC
        body = <size_t> min(batch.body_bytes & ~<uint64_t> 7, <uint64_t> (size - at - sizeof(batch)) & ~<uint64_t> 7)
        batch.body_bytes = body
        batch.salt = header.salt
        batch.offset = at
        if number[0] != 0:
            batch.number = number[0]
        batch.previous = previous
        if next_random(random) % 32 != 0:
            batch.body_checksum = crc32c(previous, segment + at + sizeof(batch), body)
        if next_random(random) % 32 != 0:
            batch.checksum = batch_header_checksum(&batch)
        memcpy(segment + at, &batch, sizeof(batch))
        previous = batch.checksum
        number[0] = batch.number + 1
        at += sizeof(batch) + body


cdef size_t reseal_log(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil:
    cdef Cursor cursor
    cdef uint32_t stored, fitting
    cdef uint64_t number = 0
    cursor.at = data
    cursor.end = data + size
    while bytes_left(&cursor) >= ARCHIVE_HEAD_BYTES:
        read_u8(&cursor)
        read_u16(&cursor)
        read_u32(&cursor)
        stored = read_u32(&cursor)
        fitting = <uint32_t> min(<size_t> stored, bytes_left(&cursor))
        memcpy(<char*> cursor.at - 4, &fitting, 4)
        reseal_segment(<char*> cursor.at, fitting, &seed, &number)
        cursor.at += fitting
    return size


# ---- the `history` target

cdef struct ModelGroup:
    HardState hard
    bint has_snapshot
    Snapshot snapshot
    Vec[Entry] entries          # following the snapshot

cdef struct History:
    MemoryFolder folder
    MemoryFolder images[FOLDER_IMAGES]  # the folder after the latest flushes, newest at `newest_image`
    int newest_image
    bint keeps_images
    ModelGroup groups[GROUPS]
    Vec[uint64_t] state_digests         # digests: the empty state, then each non-empty flush
    bint allocations_ok                 # false once out of memory


cdef uint64_t model_base_index(const ModelGroup* group) noexcept nogil:
    return group.snapshot.index if group.has_snapshot else 0


cdef uint64_t model_last_index(const ModelGroup* group) noexcept nogil:
    return model_base_index(group) + group.entries.size


cdef uint64_t model_term_at(const ModelGroup* group, uint64_t index) noexcept nogil:
    """Return 0 if `index` is not in the log."""
    cdef uint64_t base = model_base_index(group)
    if base < index <= model_last_index(group):
        return group.entries.data[index - base - 1].term
    return 0


cdef void drop_model_entries(ModelGroup* group, size_t first, size_t count) noexcept nogil:
    cdef size_t i
    for i in range(first, first + count):
        blob_release(group.entries.data[i].data)
    if count:
        group.entries.remove(first, count)


cdef uint64_t model_digest(const History* h) noexcept nogil:
    cdef uint64_t digest = DIGEST_START
    cdef const ModelGroup* group
    cdef int i
    for i in range(GROUPS):
        group = &h.groups[i]
        digest = digest_group(
            digest, <uint32_t> i, &group.hard, &group.snapshot if group.has_snapshot else NULL, group.entries.data,
            group.entries.size)
    return digest


cdef Blob* new_filled_payload(uint8_t fill, uint32_t size) noexcept nogil:
    cdef Blob* blob
    cdef uint32_t i
    if size == 0:
        return NULL
    blob = blob_new(NULL, size)
    if blob != NULL:
        for i in range(size):
            blob.bytes()[i] = <char> (fill + (i >> 4))
    return blob


cdef const char* write_entries(History* h, Wal* wal, uint32_t at, Cursor* cursor) noexcept nogil:
    """Write a few entries, after the last one or over existing ones."""
    cdef ModelGroup* group = &h.groups[at]
    cdef Vec[Entry] added
    cdef Entry entry
    cdef uint8_t shape = read_u8(cursor), step = read_u8(cursor)
    cdef uint32_t count = 1 + (shape & 3), i, size
    cdef uint64_t back = (shape >> 2) & 7
    cdef uint64_t first = model_last_index(group) + 1 - min(back, <uint64_t> group.entries.size)
    cdef const char* violation = NULL
    memset(&added, 0, sizeof(added))
    memset(&entry, 0, sizeof(entry))
    entry.term = max(model_term_at(group, first - 1), group.snapshot.term if group.has_snapshot else <uint64_t> 1) + (step & 3)
    entry.kind = 1 if step & 0x80 else 0
    size = (step >> 2) & 0x1F
    size = size * size * 3 if shape & 0x80 else size
    for i in range(count):
        entry.index = first + i
        entry.data = new_filled_payload(step, size)
        if (size and entry.data == NULL) or not added.push(entry):
            blob_release(entry.data)
            h.allocations_ok = False
            break
    if h.allocations_ok and wal_add(wal, at, NULL, added.data, added.size) != STORAGE_OK:
        violation = b"a log refuses entries that follow it"
    drop_model_entries(group, <size_t> (first - model_base_index(group) - 1), <size_t> (model_last_index(group) + 1 - first))
    for i in range(<uint32_t> added.size):
        h.allocations_ok = h.allocations_ok and entries_push(&group.entries, &added.data[i])
    entries_release(&added)
    return violation


cdef const char* write_snapshot(History* h, Wal* wal, uint32_t at, Cursor* cursor) noexcept nogil:
    """Write a snapshot within or beyond the log, or occasionally a stale one that has no effect."""
    cdef ModelGroup* group = &h.groups[at]
    cdef Snapshot snapshot
    cdef uint8_t shape = read_u8(cursor)
    cdef uint64_t base = model_base_index(group)
    cdef size_t covered
    cdef int32_t i
    memset(&snapshot, 0, sizeof(snapshot))
    snapshot.index = max(base + (shape & 15), <uint64_t> 1)
    if shape & 0x40 and snapshot.index > 1:
        snapshot.index -= 1     # may be older than the current snapshot
    if group.has_snapshot and snapshot.index == base:
        snapshot.term = group.snapshot.term
    elif shape & 0x80 or model_term_at(group, snapshot.index) == 0:
        snapshot.term = model_term_at(group, model_last_index(group)) + (group.snapshot.term if group.has_snapshot else 0) + 1
    else:
        snapshot.term = model_term_at(group, snapshot.index)
    snapshot.configuration.voters_count = 1 + (shape >> 4 & 3)
    for i in range(snapshot.configuration.voters_count):
        snapshot.configuration.voters[i] = i + 1
    snapshot.configuration.learners_count = 1
    snapshot.configuration.learners[0] = 9
    snapshot.configuration.auto_leave = shape & 1
    if wal_add_snapshot(wal, at, &snapshot) != STORAGE_OK:
        return b"a log refuses a snapshot"
    if snapshot.index < base:
        return NULL
    if snapshot.index > base and model_term_at(group, snapshot.index) != snapshot.term:
        covered = group.entries.size
    else:
        covered = <size_t> (snapshot.index - base)
    drop_model_entries(group, 0, covered)
    group.has_snapshot = True
    memcpy(&group.snapshot, &snapshot, sizeof(snapshot))
    return NULL


cdef void save_folder_image(History* h) noexcept nogil:
    if h.keeps_images:
        h.newest_image = (h.newest_image + 1) % FOLDER_IMAGES
        memory_release(&h.images[h.newest_image])
        memory_begin(&h.images[h.newest_image])
        h.allocations_ok = h.allocations_ok and memory_copy(&h.images[h.newest_image], &h.folder)


cdef const char* flush(History* h, Wal* wal) noexcept nogil:
    cdef uint64_t before = h.folder.changes
    if wal_flush(wal) != STORAGE_OK:
        return b"a log on a disk without faults fails"
    if h.folder.changes != before:
        h.allocations_ok = h.allocations_ok and h.state_digests.push(model_digest(h))
        save_folder_image(h)
    return NULL


cdef const char* write_history(History* h, Directory* directory, Cursor* cursor, uint64_t* accepted) noexcept nogil:
    cdef StorageError error
    cdef HardState hard
    cdef const char* violation = NULL
    cdef uint8_t step
    cdef uint32_t at
    cdef int steps = 0
    cdef Wal* wal = wal_open(directory, SEGMENT_BYTES, True, &error)
    if wal == NULL:
        return b"a new log cannot be begun"
    save_folder_image(h)
    while violation == NULL and h.allocations_ok and bytes_left(cursor) and steps < MAX_LOG_STEPS:
        step = read_u8(cursor)
        at = (step >> 4) % GROUPS
        steps += 1
        accepted[0] += 1
        if step & 15 < 4:
            hard.term = read_u8(cursor)
            hard.vote = step & 3
            hard.commit = read_u8(cursor)
            hard.promise_bound_ns = <int64_t> hard.term * hard.commit
            hard.founders = hard.term ^ hard.commit
            hard.group_nonce = hard.founders << 9
            hard.lost_ack_term = hard.term & 3
            hard.lost_ack_index = hard.commit & 7
            memcpy(&h.groups[at].hard, &hard, sizeof(hard))
            if wal_add(wal, at, &hard, NULL, 0) != STORAGE_OK:
                violation = b"a log refuses a hard state"
        elif step & 15 < 10:
            violation = write_entries(h, wal, at, cursor)
        elif step & 15 < 12:
            violation = write_snapshot(h, wal, at, cursor)
        else:
            violation = flush(h, wal)
        if violation == NULL and wal.batch.size > FILE_LIMIT_BYTES // 4:
            violation = flush(h, wal)     # before it exceeds the maximum file size
    if violation == NULL and h.allocations_ok:
        violation = flush(h, wal)
    wal_close(wal)
    return violation


cdef uint64_t wrap_to_size(uint16_t value, uint64_t size) noexcept nogil:
    return value % size if size else 0


cdef uint64_t content_bytes(const MemoryFile* file) noexcept nogil:
    """Return the size without trailing zeros."""
    cdef uint64_t size = file.bytes.size
    while size and file.bytes.data[size - 1] == 0:
        size -= 1
    return size


cdef void tear_last_write(History* h, uint8_t sectors) noexcept nogil:
    """Revert some 512-byte sectors of the last write, as a power loss can. Bit 7 reverts a whole suffix."""
    cdef MemoryWrite* last = &h.folder.last_write
    cdef MemoryFile* file
    cdef uint64_t at, part, sector = 0
    if last.file < 0:
        return
    file = &h.folder.files.data[last.file]
    at = last.offset
    while at < last.offset + last.size:
        part = min(512 - at % 512, last.offset + last.size - at)
        if (sectors >> (sector % 7)) & 1 or (sectors & 0x80 and sector >= (sectors & 7)):
            memset(file.bytes.data + at, 0, part)
            if at - last.offset < last.old_bytes.size:
                memcpy(
                    file.bytes.data + at, last.old_bytes.data + (at - last.offset),
                    min(part, last.old_bytes.size - (at - last.offset)))
        at += part
        sector += 1


cdef void damage_files(History* h, Cursor* cursor, bint* torn_only) noexcept nogil:
    """Damage the files in one way, chosen by six input bytes."""
    cdef uint8_t kind = read_u8(cursor), which = read_u8(cursor)
    cdef uint16_t where = read_u16(cursor), value = read_u16(cursor)
    cdef size_t count = memory_file_count(&h.folder)
    cdef MemoryFile* file
    cdef MemoryFile* other
    cdef MemoryFolder* image
    cdef uint64_t at, size
    if kind % 8 >= 6:
        # later operations relied on the write being durable, so this would not be a power loss
        torn_only[0] = torn_only[0] and h.folder.last_write.change == h.folder.changes
        tear_last_write(h, <uint8_t> value)
        return
    torn_only[0] = False
    if count == 0:
        return
    file = memory_nth_file(&h.folder, which % count)
    size = content_bytes(file)
    at = wrap_to_size(where, size)
    if kind % 8 == 0 and size:
        file.bytes.data[at] = file.bytes.data[at] ^ <char> (<uint8_t> value if <uint8_t> value else 1)
    elif kind % 8 == 1 and size:
        memset(file.bytes.data + at, 0, min(size - at, <uint64_t> 1 + value % 4096))
    elif kind % 8 == 2:
        file.bytes.size = <size_t> at
    elif kind % 8 == 3:
        file.name[0] = 0
    elif kind % 8 == 4:
        # restore an older version of one file
        image = &h.images[(h.newest_image + FOLDER_IMAGES - value % FOLDER_IMAGES) % FOLDER_IMAGES]
        if memory_file_count(image):
            other = memory_nth_file(image, which % memory_file_count(image))
            h.allocations_ok = (
                h.allocations_ok and memory_put(&h.folder, other.name, other.bytes.data, other.bytes.size, 0) != NULL
            )
    elif kind % 8 == 5:
        # copy part of a file to another offset or file
        other = memory_nth_file(&h.folder, value % count)
        if size and content_bytes(other):
            size = min(size - at, content_bytes(other) - wrap_to_size(value, content_bytes(other)))
            memmove(other.bytes.data + wrap_to_size(value, content_bytes(other)), file.bytes.data + at, size)


cdef const char* check_history(History* h, Directory* directory, bint untouched, bint torn_only) noexcept nogil:
    cdef StorageError error
    cdef uint64_t changes = h.folder.changes, digest
    cdef size_t i, last = h.state_digests.size - 1
    cdef bint known = False
    cdef Wal* wal = wal_open(directory, SEGMENT_BYTES, True, &error)
    if wal == NULL:
        if h.folder.out_of_memory:
            return NULL
        if torn_only:
            return b"a torn tail, or nothing at all, was taken for damage"
        return check_refusal(&h.folder, changes, &error)
    digest = digest_recovered(wal)
    wal_close(wal)
    if untouched:
        known = digest == h.state_digests.data[last]
    elif torn_only:
        known = digest == h.state_digests.data[last] or (last > 0 and digest == h.state_digests.data[last - 1])
    else:
        for i in range(h.state_digests.size):
            known = known or digest == h.state_digests.data[i]
    if not known:
        return b"recovery found a state that was never made durable"
    return check_reopen_and_append(&h.folder, directory, digest)


cdef void history_release(History* h) noexcept nogil:
    cdef int i
    memory_release(&h.folder)
    for i in range(FOLDER_IMAGES):
        memory_release(&h.images[i])
    for i in range(GROUPS):
        entries_release(&h.groups[i].entries)
    h.state_digests.release()


cdef const char* fuzz_history(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef History h
    cdef Directory directory
    cdef Cursor cursor, damages
    cdef const char* violation
    cdef int count, i, _i
    cdef bint torn_only = True
    memset(&h, 0, sizeof(h))
    memory_begin(&h.folder)
    for i in range(FOLDER_IMAGES):
        memory_begin(&h.images[i])
    init_memory_directory(&directory, False)
    cursor.at = data
    cursor.end = data + size
    count = read_u8(&cursor) % (MAX_DAMAGES + 1)
    damages.at = cursor.at
    damages.end = cursor.at + min(bytes_left(&cursor), <size_t> (6 * count))
    cursor.at = damages.end
    for i in range(<int> bytes_left(&damages) // 6):
        h.keeps_images = h.keeps_images or <uint8_t> damages.at[6 * i] % 8 == 4
    h.allocations_ok = h.state_digests.push(model_digest(&h))
    memory_mount(&h.folder)
    violation = write_history(&h, &directory, &cursor, accepted)
    if h.allocations_ok and violation == NULL:
        for _i in range(count):
            damage_files(&h, &damages, &torn_only)
        if h.allocations_ok:
            violation = check_history(&h, &directory, count == 0, torn_only)
    memory_unmount()
    history_release(&h)
    return violation
