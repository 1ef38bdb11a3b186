// Immutable bytes with a reference count: the payload of a log entry, shared without copying by the log, the messages
// in flight, the log writer and the state machine. Any thread may retain or release.
//
// Blobs with similar lifetimes may share one block of memory: one allocation for all entries of a message. Each counts
// its own references; the block counts its live blobs, and is freed with the last one.
#pragma once
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <new>

#include "tenure/_core/vec.hpp"

namespace tenure {

struct Blob {
    // The reference count, plus the flag BLOB_IN_BLOCK for a blob inside a BlobBlock. Such a blob is preceded by 8
    // bytes that hold its offset in the block.
    std::atomic<int32_t> references;
    uint32_t size;
    char* bytes() noexcept { return reinterpret_cast<char*>(this + 1); }
};

struct BlobBlock {
    std::atomic<int32_t> references;  // one for each live blob, and one for the block's creator
    uint32_t unused;
    size_t used;  // bytes in use
};

constexpr int32_t BLOB_IN_BLOCK = 1 << 30;
// The maximum space that a blob takes in a block besides its payload: offset, header and alignment.
constexpr size_t BLOB_OVERHEAD_BYTES = sizeof(uint64_t) + sizeof(Blob) + 7;

// Allocates a blob with one reference, and copies `size` bytes into it. If `bytes` is null, the caller fills in the
// payload. Returns null if out of memory, or if the size does not fit in 32 bits.
inline Blob* blob_new(const char* bytes, size_t size) noexcept {
    if (size > UINT32_MAX - sizeof(Blob)) return nullptr;
    void* memory = std::malloc(sizeof(Blob) + size);
    if (memory == nullptr) return nullptr;
    Blob* blob = new (memory) Blob{{1}, static_cast<uint32_t>(size)};
    if (bytes != nullptr && size != 0) std::memcpy(blob->bytes(), bytes, size);
    return blob;
}

// Turns memory from malloc into a blob without copying. `memory` must start with free space for the header, followed by the
// `size` bytes of the payload.
inline Blob* blob_adopt(char* memory, uint32_t size) noexcept {
    void* trimmed = std::realloc(memory, sizeof(Blob) + size);
    return new (trimmed != nullptr ? trimmed : memory) Blob{{1}, size};
}

inline Blob* blob_retain(Blob* blob) noexcept {
    // relaxed: the caller already holds a reference, so nothing has to be ordered by taking another
    if (blob != nullptr) blob->references.fetch_add(1, std::memory_order_relaxed);
    return blob;
}

// Allocates a block for several blobs; null if out of memory. `capacity` must cover the size of each blob plus
// BLOB_OVERHEAD_BYTES for each.
inline BlobBlock* blob_block_new(size_t capacity) noexcept {
    void* memory = std::malloc(sizeof(BlobBlock) + capacity);
    return memory == nullptr ? nullptr : new (memory) BlobBlock{{1}, 0, sizeof(BlobBlock)};
}

// Copies `bytes` into a new blob in the block. Only the block's creator may call this, and only before it shares the block
// or any of its blobs.
inline Blob* blob_block_add(BlobBlock* block, const char* bytes, uint32_t size) noexcept {
    char* at = reinterpret_cast<char*>(block) + block->used + sizeof(uint64_t);
    const uint64_t distance = block->used + sizeof(uint64_t);
    std::memcpy(at - sizeof(uint64_t), &distance, sizeof(distance));
    Blob* blob = new (at) Blob{{BLOB_IN_BLOCK | 1}, size};
    std::memcpy(blob->bytes(), bytes, size);
    block->used = (distance + sizeof(Blob) + size + 7) & ~static_cast<size_t>(7);
    // relaxed: no other thread can see the block yet
    block->references.store(block->references.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
    return blob;
}

// Releases the creator's or a blob's reference to the block. The last release frees the block.
inline void blob_block_release(BlobBlock* block) noexcept {
    // acq_rel: whatever any thread did before dropping its reference happens before the memory is freed
    if (block != nullptr && block->references.fetch_sub(1, std::memory_order_acq_rel) == 1) std::free(block);
}

// Drops the reference that a blob has to its block, after the blob's own last reference is gone. The block's address is
// computed from the offset stored before the blob. Not inlined: where a caller has allocated a standalone blob, the
// compiler would warn that reading that offset is out of bounds.
__attribute__((noinline)) inline void blob_leave_block(Blob* blob) noexcept {
    uint64_t distance;
    std::memcpy(&distance, reinterpret_cast<char*>(blob) - sizeof(distance), sizeof(distance));
    blob_block_release(reinterpret_cast<BlobBlock*>(reinterpret_cast<char*>(blob) - distance));
}

inline void blob_release(Blob* blob) noexcept {
    if (blob == nullptr) return;
    // acq_rel: whatever any thread did before dropping its reference happens before the memory is freed
    const int32_t before = blob->references.fetch_sub(1, std::memory_order_acq_rel);
    if (before == 1) {
        std::free(blob);
    } else if (before == (BLOB_IN_BLOCK | 1)) {
        blob_leave_block(blob);
    }
}

inline Blob* blob_copy(const Vec<char>* written) noexcept {
    return written->failed ? nullptr : blob_new(written->data, written->size);
}

inline Blob* blob_begin(Vec<char>* out, size_t size) noexcept {
    Blob* blob = blob_new(nullptr, size);
    if (blob != nullptr) out->borrow(blob->bytes(), size);
    return blob;
}

inline Blob* blob_finish(Blob* blob, const Vec<char>* out) noexcept {
    if (out->is_filled()) return blob;
    std::free(blob);
    return nullptr;
}

}  // namespace tenure
