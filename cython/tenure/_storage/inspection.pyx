"""Read-only access to a host's log, for tools.

A `LogReader` uses the same code as startup recovery, and fails on the same errors, but takes no lock and opens all files
read-only. It refuses a directory that is locked, because a write in progress would look torn. Not thread-safe.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport calloc
from libc.string cimport memcmp, memcpy, memset

from tenure._core.crc32c cimport crc32c
from tenure._core.vec cimport Vec
from tenure._storage.format cimport (
    BATCH_CLOSES, RECORD_ENTRY, RECORD_HARD_STATE, RECORD_IS_BASE, RECORD_LAST_INDEX, RECORD_OLDEST_NEEDED, RECORD_SNAPSHOT,
    BatchHeader, EntryPayload, HardStatePayload, RecordHeader, SegmentHeader, SnapshotPayload, batch_header_is_valid,
    file_header_checksum, padded,
)

import os

from tenure._storage import records
from tenure.errors import InvalidArgument

WHAT = {
    RECORD_HARD_STATE: "hard_state", RECORD_ENTRY: "entry", RECORD_SNAPSHOT: "snapshot", RECORD_LAST_INDEX: "last_index",
    RECORD_OLDEST_NEEDED: "oldest_needed",
}


cdef tuple decode_ids(const char* at, size_t count):
    cdef uint64_t member
    found = []
    for _ in range(count):
        memcpy(&member, at, 8)
        found.append(member)
        at += 8
    return tuple(found)


cdef object decode_snapshot_payload(const char* at, uint32_t size):
    cdef SnapshotPayload head
    cdef int i
    memcpy(&head, at, sizeof(head))
    members = []
    at += sizeof(head)
    size -= sizeof(head)
    for i in range(4):
        if size < 8 * <uint32_t> head.counts[i]:
            return None
        members.append(decode_ids(at, head.counts[i]))
        at += 8 * head.counts[i]
        size -= 8 * head.counts[i]
    return records.Snapshot(head.index, head.term, *members, bool(head.auto_leave)) if size == 0 else None


cdef object decode_record(const RecordHeader* record, const char* at, bint with_data):
    """Decode a record's payload; None if it is malformed."""
    cdef EntryPayload entry
    cdef HardStatePayload hard
    cdef uint64_t number
    if record.kind == RECORD_ENTRY and record.length >= sizeof(entry):
        memcpy(&entry, at, sizeof(entry))
        data = at[sizeof(entry):record.length] if with_data else b""
        return records.Entry(entry.term, entry.index, data, record.entry_kind)
    if record.kind == RECORD_HARD_STATE and record.length == sizeof(hard):
        memcpy(&hard, at, sizeof(hard))
        return records.HardState(
            hard.term, hard.vote, hard.commit, hard.promise_bound_ns, hard.founders, hard.group_nonce, hard.lost_ack_term,
            hard.lost_ack_index)
    if record.kind == RECORD_SNAPSHOT and record.length >= sizeof(SnapshotPayload):
        return decode_snapshot_payload(at, record.length)
    if (record.kind == RECORD_LAST_INDEX or record.kind == RECORD_OLDEST_NEEDED) and record.length == sizeof(number):
        memcpy(&number, at, sizeof(number))
        return number
    return None


cdef list decode_records(const Vec[char]* body, uint32_t count, bint with_data):
    """Decode the records of a verified batch. Returns None if they are malformed or do not fill it exactly."""
    cdef RecordHeader header
    cdef uint64_t at = 0
    found = []
    for _ in range(count):
        if body.size - at < sizeof(header):
            return None
        memcpy(&header, body.data + at, sizeof(header))
        at += sizeof(header)
        if padded(header.length) > body.size - at:
            return None
        value = decode_record(&header, body.data + at, with_data)
        if value is None:
            return None
        at += padded(header.length)
        found.append(records.Record(
            WHAT[header.kind], header.group, bool(header.flags & RECORD_IS_BASE), value,
            header.length - sizeof(EntryPayload) if header.kind == RECORD_ENTRY else 0))
    return found if at == body.size else None


def intact_header(bytes content not None) -> tuple[bytes, int] | None:
    """Return (cluster id, host id) from a segment's header, or None if the header is damaged."""
    cdef SegmentHeader header
    return ((<char*> header.cluster_id)[:16], header.host_id) if read_header(content, &header) else None


cdef bint read_header(bytes content, SegmentHeader* header):
    if <size_t> len(content) < sizeof(SegmentHeader):
        return False
    memcpy(header, <const char*> content, sizeof(SegmentHeader))
    return (
        memcmp(header.magic, b"tenureWL", sizeof(header.magic)) == 0
        and header.checksum == file_header_checksum(header, sizeof(SegmentHeader))
    )


def intact_batches(bytes content not None) -> list[records.Batch]:
    """Return all batches with valid checksums, even those after damage. Lost batches leave gaps in the numbering."""
    cdef const char* data = content
    cdef uint64_t size = len(content), at = sizeof(SegmentHeader), begin
    cdef SegmentHeader segment
    cdef BatchHeader header
    cdef Vec[char] body
    cdef bint knows_salt = read_header(content, &segment)
    memset(&body, 0, sizeof(body))
    found = []
    while at + sizeof(header) <= size:
        memcpy(&header, data + at, sizeof(header))
        begin = at + sizeof(header)
        if not knows_salt:
            segment.salt = header.salt
        if not batch_header_is_valid(&header, segment.salt, at) or header.body_bytes > size - begin:
            at += 8
            continue
        knows_salt = True
        if crc32c(header.previous, data + begin, header.body_bytes) == header.body_checksum:
            body.borrow(<char*> data + begin, header.body_bytes)
            body.size = header.body_bytes
            taken = decode_records(&body, header.record_count, True)
            if taken is not None:
                found.append(records.Batch(
                    at, sizeof(header) + header.body_bytes, header.number, header.synced,
                    bool(header.flags & BATCH_CLOSES), taken))
        at = begin + padded(header.body_bytes)
    return found


@cython.final
cdef class LogReader:
    """Reads the log of a stopped host. Pass `holds_lock` if the caller has locked the directory.

    Raises subclasses of `StorageError`, such as `CorruptLog` (with path and offset) for damage that would prevent startup.
    """

    cdef Directory* directory
    cdef Wal* wal
    cdef Vec[uint64_t] sequences
    cdef SegmentScan scan
    cdef Vec[char] body
    cdef readonly str path
    cdef bint at_end

    def __cinit__(self, path, *, bint holds_lock=False):
        cdef StorageError error
        cdef bytes name = os.fsencode(path)
        cdef const char* c_path = name
        self.path = os.fsdecode(name)
        self.scan.fd = -1
        with nogil:
            self.directory = directory_inspect(c_path, holds_lock, &error)
        if self.directory == NULL:
            raise storage_exception(&error)
        self.renew()
        with nogil:
            recovery_list_segments(self.wal, &self.sequences)
        self.check()

    def __dealloc__(self):
        self.close_segment()
        wal_close(self.wal)
        directory_close(self.directory)
        self.sequences.release()
        self.body.release()

    cdef int renew(self) except -1:
        """Recreate the `Wal` struct, to clear any earlier error."""
        wal_close(self.wal)
        self.wal = <Wal*> calloc(1, sizeof(Wal))
        if self.wal == NULL:
            raise MemoryError("cannot allocate memory for a log")
        self.wal.directory = self.directory
        self.wal.fd = -1
        self.wal.read_only = True
        return 0

    cdef void close_segment(self) noexcept:
        if self.scan.fd >= 0:
            file_close(self.scan.fd)
        self.scan.fd = -1

    cdef int check(self) except -1:
        if self.wal.error.code != 0:
            raise storage_exception(&self.wal.error)
        return 0

    @property
    def cluster_id(self) -> bytes:
        return (<const char*> self.directory.cluster_id)[:16]

    @property
    def host_id(self) -> int:
        return self.directory.host_id

    @property
    def start_counter(self) -> int:
        """How often the host was started."""
        return self.directory.start_counter

    @property
    def reached(self) -> int:
        """The number of a batch that was synced, according to the mark; 0 without a mark."""
        return mark_read(self.directory)

    @property
    def segments(self) -> list[int]:
        """The sequence numbers of the segments, taken from their file names."""
        return [self.sequences.data[i] for i in range(self.sequences.size)]

    def recover(self) -> tuple[dict[int, records.RecoveredGroup], int]:
        """Simulate recovery. Returns the state by group, and the offset of a torn tail in the last segment (0 if none).

        A log that ends before the mark is damaged.
        """
        cdef StorageError error
        cdef size_t i
        self.renew()
        if self.sequences.size == 0:
            if self.directory.has_log:
                storage_error_set(&error, STORAGE_BAD_DIRECTORY, 0, 0, self.directory.path)
                raise storage_exception(&error)
            return {}, 0
        with nogil:
            self.wal.marked_batch = mark_read(self.directory)
            recovery_run(self.wal, &self.sequences)
        self.check()
        found = {
            wal_recovered(self.wal, i).group: recovered_group_to_python(wal_recovered(self.wal, i))
            for i in range(wal_recovered_count(self.wal))
        }
        return found, wal_torn_offset(self.wal)

    def open_segment(self, uint64_t sequence) -> None:
        """Read this segment from its beginning."""
        self.close_segment()
        self.renew()
        self.at_end = False
        with nogil:
            scan_open(self.wal, &self.scan, sequence)
        self.check()

    def next_batch(self, *, bint data=False) -> records.Batch | None:
        """Return the next batch, or None at the segment's end or a torn tail. With `data`, include entry payloads."""
        cdef BatchHeader header
        cdef bint found = False
        cdef uint64_t offset = self.scan.valid_end
        if self.scan.fd < 0:
            raise InvalidArgument("no segment is open")
        self.check()
        if self.at_end:
            return None
        with nogil:
            scan_read(self.wal, &self.scan, &header, &self.body, &found)
            if self.wal.error.code == 0 and not found:
                scan_tail(self.wal, &self.scan)
                if self.scan.batches == 0 and self.wal.error.code == 0:
                    wal_fail(self.wal, STORAGE_CORRUPT, 0, self.scan.valid_end, self.scan.path)
        self.check()
        if not found:
            self.at_end = True
            return None
        taken = decode_records(&self.body, header.record_count, data)
        if taken is None:
            wal_fail(self.wal, STORAGE_CORRUPT, 0, offset, self.scan.path)
            self.wal.error.detail = DETAIL_INCONSISTENT
            self.check()
        scan_advance(&self.scan, &header)
        if header.flags & BATCH_CLOSES:
            self.scan.closed = self.at_end = True
        return records.Batch(
            offset, sizeof(BatchHeader) + header.body_bytes, header.number, header.synced,
            bool(header.flags & BATCH_CLOSES), taken)

    @property
    def segment(self) -> records.Segment:
        """A summary of the part of the open segment that has been read."""
        if self.scan.fd < 0:
            raise InvalidArgument("no segment is open")
        return records.Segment(
            os.path.basename(os.fsdecode(self.scan.path)), self.scan.sequence, self.scan.size, self.scan.capacity,
            self.wal.oldest_needed, self.scan.valid_end, self.scan.batches, bool(self.scan.closed), bool(self.scan.dirty))

    def close(self) -> None:
        """Close the open segment."""
        self.close_segment()

    def __enter__(self) -> LogReader:
        return self

    def __exit__(self, *_) -> None:
        self.close()
