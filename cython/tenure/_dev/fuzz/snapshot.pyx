"""Target `snapshot`: the bytes are a snapshot file.

Reading must either return all the data, or report the error and its location without changing the file. A copy received in
chunks must give the same result. The data must survive being rewritten and read back, as must the raw input when used as a
snapshot's payload.

Run one target at a time: the in-memory folder replaces the file seam of the whole process.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset, strlen, strncmp

from tenure._core.crc32c cimport crc32c
from tenure._core.vec cimport Vec
from tenure._raft.types cimport Snapshot
from tenure._storage.compiled cimport (
    STORAGE_CORRUPT, STORAGE_FOREIGN, STORAGE_NEWER_FORMAT, STORAGE_OK, Directory, ReceivedName, SnapshotName, SnapshotSink,
    SnapshotSource, StorageError, snapshot_append, snapshot_append_raw, snapshot_begin_receive, snapshot_create,
    snapshot_finish, snapshot_open, snapshot_open_unpublished, snapshot_publish, snapshot_read, snapshot_read_raw,
    snapshot_sink_close, snapshot_source_close,
)
from tenure._storage.format cimport ChunkHeader, SnapshotFooter, SnapshotHeader, file_header_checksum

cdef enum:
    GROUP = 3
    RAW_CHUNK_BYTES = 1000

cdef struct ReadResult:
    int code
    uint64_t offset             # of the error
    uint64_t digest             # of the position, the configuration and every chunk
    uint64_t payload_digest
    uint64_t chunks
    StorageError error
    Snapshot snapshot


cdef void read_all_chunks(SnapshotSource* source, ReadResult* reading, Vec[char]* again) noexcept nogil:
    """Read to the end or to the first error. `again` (may be null) collects each chunk, prefixed with its size."""
    cdef Vec[char] chunk
    cdef uint32_t count
    memset(&chunk, 0, sizeof(chunk))
    memcpy(&reading.snapshot, &source.snapshot, sizeof(Snapshot))
    reading.digest = digest_number(digest_number(DIGEST_START, source.snapshot.index), source.snapshot.term)
    reading.digest = digest_configuration(reading.digest, &source.snapshot.configuration)
    reading.payload_digest = DIGEST_START
    while True:
        reading.code = snapshot_read(source, &chunk)
        if reading.code != STORAGE_OK or chunk.size == 0:
            break
        reading.chunks += 1
        reading.digest = digest_bytes(reading.digest, chunk.data, chunk.size)
        reading.payload_digest = digest_bytes(reading.payload_digest, chunk.data, chunk.size)
        if again != NULL and again.reserve(again.size + 4 + chunk.size):
            count = <uint32_t> chunk.size
            memcpy(again.data + again.size, &count, 4)
            memcpy(again.data + again.size + 4, chunk.data, chunk.size)
            again.size += 4 + chunk.size
    memcpy(&reading.error, &source.error, sizeof(StorageError))
    chunk.release()


cdef void read_file(Directory* directory, const SnapshotName* name, ReadResult* reading, Vec[char]* again) noexcept nogil:
    cdef SnapshotSource* source
    memset(reading, 0, sizeof(ReadResult))
    source = snapshot_open(directory, GROUP, name, &reading.error)
    if source == NULL:
        reading.code = reading.error.code
        return
    read_all_chunks(source, reading, again)
    snapshot_source_close(source)


cdef const char* check_snapshot_refusal(MemoryFolder* folder, const ReadResult* reading, uint64_t size) noexcept nogil:
    cdef size_t length = strlen(memory_path())
    if reading.code not in (STORAGE_CORRUPT, STORAGE_NEWER_FORMAT, STORAGE_FOREIGN):
        return b"a damaged snapshot is not reported as damaged"
    if reading.error.code != reading.code:
        return b"a code and the error behind it differ"
    if strncmp(reading.error.path, memory_path(), length) != 0 or memory_find(
            folder, reading.error.path + length + 1) == NULL:
        return b"a refusal does not name the snapshot's file"
    if reading.code == STORAGE_CORRUPT and reading.error.offset > size:
        return b"damage is reported at an offset behind the end of the file"
    return NULL


cdef const char* check_transfer(
        MemoryFolder* folder, Directory* directory, const SnapshotName* name, const ReadResult* original, uint64_t size
) noexcept nogil:
    """Copy the file as if received from a peer: write raw chunks, verify, then publish."""
    cdef SnapshotSource* source
    cdef SnapshotSource* check
    cdef SnapshotSink* sink
    cdef ReceivedName received
    cdef Vec[char] raw
    cdef ReadResult reading
    cdef StorageError error
    cdef const char* violation = NULL
    cdef size_t before
    source = snapshot_open(directory, GROUP, name, &error)
    if source == NULL:
        return NULL             # a file that cannot be opened is not sent
    memset(&received, 0, sizeof(received))
    received.name = name[0]
    received.file_id.size = size
    sink = snapshot_begin_receive(directory, GROUP, &received, 0, &error)
    memset(&raw, 0, sizeof(raw))
    memset(&reading, 0, sizeof(reading))
    while sink != NULL and violation == NULL:
        before = raw.size
        if snapshot_read_raw(source, before, RAW_CHUNK_BYTES, &raw) != STORAGE_OK:
            violation = b"a snapshot file cannot be read in pieces"
        elif raw.size == before:
            break
        elif snapshot_append_raw(sink, raw.data + before, raw.size - before) != STORAGE_OK:
            violation = b"a piece of a snapshot file cannot be written"
    if sink == NULL:
        violation = b"a snapshot cannot be received"
    elif violation == NULL and raw.size != size:
        violation = b"the pieces of a snapshot file are not the file"
    elif violation == NULL:
        check = snapshot_open_unpublished(sink, directory, GROUP, name, &reading.error)
        if check == NULL:
            violation = b"a snapshot that can be opened cannot be checked where it was received"
        else:
            read_all_chunks(check, &reading, NULL)
            snapshot_source_close(check)
            if reading.code != original.code or reading.digest != original.digest:
                violation = b"a snapshot that was received is judged differently"
            elif reading.code == STORAGE_OK and snapshot_publish(sink) != STORAGE_OK:
                violation = b"a snapshot that was received whole cannot be published"
    snapshot_source_close(source)
    snapshot_sink_close(sink)
    raw.release()
    if folder.out_of_memory:
        return NULL
    return violation


cdef const char* check_rewrite_round_trip(
        MemoryFolder* folder, Directory* directory, const ReadResult* original, const Vec[char]* chunks) noexcept nogil:
    cdef SnapshotName name
    cdef SnapshotSink* sink
    cdef ReadResult reading
    cdef StorageError error
    cdef uint32_t count
    cdef size_t at = 0
    cdef int code = STORAGE_OK
    sink = snapshot_create(directory, GROUP, &original.snapshot, &error)
    if sink == NULL:
        if folder.out_of_memory:
            return NULL
        return b"a snapshot that was read cannot be written"
    while code == STORAGE_OK and at < chunks.size:
        memcpy(&count, chunks.data + at, 4)
        code = snapshot_append(sink, chunks.data + at + 4, count)
        at += 4 + count
    if code == STORAGE_OK:
        code = snapshot_finish(sink)
    snapshot_sink_close(sink)
    name.index = original.snapshot.index
    name.term = original.snapshot.term
    if code == STORAGE_OK:
        read_file(directory, &name, &reading, NULL)
        code = reading.code
    if folder.out_of_memory:
        return NULL
    if code != STORAGE_OK:
        return b"a snapshot that was read cannot be written and read again"
    if reading.digest != original.digest or reading.chunks != original.chunks:
        return b"a snapshot that was read and written again reads differently"
    return NULL


cdef const char* check_snapshot_payload(
        MemoryFolder* folder, Directory* directory, const char* data, size_t size) noexcept nogil:
    """Treat the bytes as a state machine's dump."""
    cdef Snapshot snapshot
    cdef SnapshotName name
    cdef SnapshotSink* sink
    cdef StorageError error
    cdef ReadResult reading
    memset(&snapshot, 0, sizeof(snapshot))
    name.index = snapshot.index = 1000
    name.term = snapshot.term = 7
    snapshot.configuration.voters_count = 1
    snapshot.configuration.voters[0] = 1
    sink = snapshot_create(directory, GROUP, &snapshot, &error)
    if sink != NULL and snapshot_append(sink, data, size) == STORAGE_OK:
        snapshot_finish(sink)
    snapshot_sink_close(sink)
    read_file(directory, &name, &reading, NULL)
    if folder.out_of_memory:
        return NULL
    if reading.code != STORAGE_OK:
        return b"a snapshot cannot be read right after it was written"
    if reading.payload_digest != (digest_bytes(DIGEST_START, data, size) if size else <uint64_t> DIGEST_START):
        return b"a snapshot does not hold what was written"
    return NULL


cdef const char* check_file(
        MemoryFolder* folder, Directory* directory, const SnapshotName* name, const char* data, size_t size,
        uint64_t* accepted) noexcept nogil:
    cdef ReadResult reading
    cdef Vec[char] chunks
    cdef const char* violation = NULL
    memset(&chunks, 0, sizeof(chunks))
    read_file(directory, name, &reading, &chunks)
    if folder.changes != 0:
        violation = b"reading a snapshot has changed a file"
    elif folder.open_handles != 0:
        violation = b"reading a snapshot has left a file open"
    elif reading.code != STORAGE_OK:
        violation = check_snapshot_refusal(folder, &reading, size)
    else:
        accepted[0] += 1 + reading.chunks
    if violation == NULL:
        violation = check_transfer(folder, directory, name, &reading, size)
    if violation == NULL and reading.code == STORAGE_OK:
        violation = check_rewrite_round_trip(folder, directory, &reading, &chunks)
    if violation == NULL:
        violation = check_snapshot_payload(folder, directory, data, size)
    if violation == NULL and folder.open_handles != 0:
        violation = b"writing a snapshot has left a file open"
    chunks.release()
    return violation


cdef const char* fuzz_snapshot(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef MemoryFolder folder
    cdef Directory directory
    cdef SnapshotName name
    cdef SnapshotHeader header
    cdef SnapshotSink* sink
    cdef StorageError error
    cdef Snapshot snapshot
    cdef MemoryFile* file
    cdef char[64] text
    cdef const char* violation = NULL
    memset(&header, 0, sizeof(header))
    memcpy(&header, data, min(size, sizeof(header)))
    name.index = header.index
    name.term = header.term
    memory_begin(&folder)
    init_memory_directory(&directory, True)
    memory_mount(&folder)
    # let the code under test derive the file name from the header
    memset(&snapshot, 0, sizeof(snapshot))
    snapshot.index = name.index
    snapshot.term = name.term
    sink = snapshot_create(&directory, GROUP, &snapshot, &error)
    if sink != NULL and snapshot_finish(sink) == STORAGE_OK and folder.files.size == 1:
        memcpy(text, folder.files.data[0].name, sizeof(text))
        snapshot_sink_close(sink)
        file = memory_put(&folder, text, data, size, 0)
        folder.changes = 0
        if file != NULL:
            violation = check_file(&folder, &directory, &name, data, size, accepted)
    else:
        snapshot_sink_close(sink)
        if not folder.out_of_memory:
            violation = b"an empty snapshot cannot be written"
    memory_unmount()
    memory_release(&folder)
    return violation


cdef size_t reseal_snapshot(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil:
    """Repairs the checksum chain up to the footer, and adds a footer if there is room. Occasionally breaks a link."""
    cdef SnapshotHeader header
    cdef ChunkHeader chunk
    cdef SnapshotFooter footer
    cdef size_t at = sizeof(SnapshotHeader)
    cdef uint32_t previous
    if size < sizeof(SnapshotHeader):
        return size
    memcpy(&header, data, sizeof(header))
    if next_random(&seed) % 16 != 0:
        header.group = GROUP
    header.checksum = file_header_checksum(&header, sizeof(header))
    memcpy(data, &header, sizeof(header))
    previous = header.checksum
    memset(&footer, 0, sizeof(footer))
    while size - at >= sizeof(chunk):
        memcpy(&chunk, data + at, sizeof(chunk))
        if chunk.size == 0:
            break
        chunk.size = <uint32_t> min(<size_t> chunk.size, size - at - sizeof(chunk))
        if chunk.size == 0:
            break
        chunk.checksum = crc32c(
            crc32c(previous, &chunk.size, sizeof(chunk.size)), data + at + sizeof(chunk), chunk.size)
        if next_random(&seed) % 32 == 0:
            chunk.checksum ^= 1
        memcpy(data + at, &chunk, sizeof(chunk))
        previous = chunk.checksum
        footer.payload_bytes += chunk.size
        footer.chunks += 1
        at += sizeof(chunk) + chunk.size
    if limit - at < sizeof(footer) or next_random(&seed) % 8 == 0:
        return size
    footer.end.checksum = crc32c(
        crc32c(previous, &footer.end.size, sizeof(footer.end.size)), &footer.payload_bytes,
        sizeof(SnapshotFooter) - sizeof(ChunkHeader))
    memcpy(data + at, &footer, sizeof(footer))
    return at + sizeof(footer)
