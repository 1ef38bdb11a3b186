"""Immutable, reference-counted bytes: an entry's payload. Null is the empty payload. Thread-safe."""

from libc.stdint cimport uint32_t

from tenure._core.vec cimport Vec


cdef extern from "tenure/_core/blob.hpp" namespace "tenure" nogil:
    cdef cppclass Blob:
        const uint32_t size
        char* bytes() noexcept

    const size_t BLOB_HEADER_BYTES "sizeof(tenure::Blob)"
    Blob* blob_new(const char* bytes, size_t size) noexcept     # null if out of memory or if the size exceeds 32 bits
    # Copies `written` into a new blob. Returns null if `blob_new` would, or if `written.failed` is set.
    Blob* blob_copy(const Vec[char]* written) noexcept
    # `blob_begin` allocates a blob of `size` bytes and points the writer `out` at them. `blob_finish` returns the blob if
    # exactly `size` bytes were written; otherwise it frees the blob and returns null.
    Blob* blob_begin(Vec[char]* out, size_t size) noexcept
    Blob* blob_finish(Blob* blob, const Vec[char]* out) noexcept
    # Takes ownership of `memory`, which comes from malloc and holds BLOB_HEADER_BYTES of free space, then the payload.
    Blob* blob_adopt(char* memory, uint32_t size) noexcept
    Blob* blob_retain(Blob* blob) noexcept
    void blob_release(Blob* blob) noexcept

    # Several blobs can share one allocation. Each is released separately, and the last one frees the block.
    const size_t BLOB_OVERHEAD_BYTES
    cdef cppclass BlobBlock:
        pass
    # Each blob needs BLOB_OVERHEAD_BYTES plus its size. Returns null if out of memory.
    BlobBlock* blob_block_new(size_t capacity) noexcept
    Blob* blob_block_add(BlobBlock* block, const char* bytes, uint32_t size) noexcept
    void blob_block_release(BlobBlock* block) noexcept          # releases the creator's reference; accepts null
