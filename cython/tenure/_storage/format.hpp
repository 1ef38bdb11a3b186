// The on-disk structs and checksums of the identity file, the sync mark, log segments and snapshot files. All are
// little-endian. Any change here requires a new format version.
//
// A segment is a SegmentHeader and then batches, end to end; after the last one there are zeros. A batch is a
// BatchHeader and records; a record is a RecordHeader and its payload, padded to 8 bytes.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstring>

#include "tenure/_core/crc32c.hpp"

namespace tenure {

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the structs below are written as they stand in memory");

constexpr uint32_t FORMAT_VERSION = 1;    // of segments
// The format of the identity file, and so of everything in its directory. Version 1 logged the first store's commands.
constexpr uint32_t IDENTITY_VERSION = 2;
constexpr uint32_t OLDEST_IDENTITY_VERSION = 2;
constexpr uint64_t MAX_SEGMENT_BYTES = uint64_t{1} << 40;  // the largest size that a header may declare
constexpr uint32_t BATCH_MAGIC = 0x48435442;  // "BTCH"

constexpr uint32_t IDENTITY_HAS_LOG = 1;  // a log was created, so a missing log means data loss
// Every start since the file `reached` was made has kept it up to date. Releases up to 103f9ecf clear the flag.
constexpr uint32_t IDENTITY_HAS_MARK = 2;
constexpr uint32_t BATCH_CLOSES = 1;      // the last batch of a segment; a later segment exists

constexpr uint16_t RECORD_HARD_STATE = 1;
constexpr uint16_t RECORD_ENTRY = 2;
constexpr uint16_t RECORD_SNAPSHOT = 3;
constexpr uint16_t RECORD_LAST_INDEX = 4;     // a group's last index; part of a segment's base
constexpr uint16_t RECORD_OLDEST_NEEDED = 5;  // segments before this one may be gone

constexpr uint8_t RECORD_IS_BASE = 1;         // summarises older segments; replayed only if they were deleted
constexpr uint8_t SNAPSHOT_DISCARDS_LOG = 2;  // the snapshot conflicts with the log, so later entries are discarded

// The size and the first 16 bytes of these two headers and of the snapshot header must never change, so that an older release
// can distinguish corruption from a newer format.
struct IdentityFile {
    char magic[8];  // "tenureID"
    uint32_t version;
    uint32_t checksum;  // covers all other fields
    uint8_t cluster_id[16];
    uint64_t host_id;
    uint64_t start_counter;
    uint32_t flags;
    uint32_t unused;
    uint64_t member_id;  // the id that the group assigned, if it differs from the settings; 0: `host_id`
};

struct SegmentHeader {
    char magic[8];  // "tenureWL"
    uint32_t version;
    uint32_t checksum;  // covers all other fields
    uint8_t cluster_id[16];
    uint64_t host_id;
    uint64_t sequence;
    uint64_t salt;  // random; identifies stale batches from another segment or an earlier use of this file
    uint64_t capacity;
    uint64_t oldest_needed;
    uint8_t unused[56];
};

constexpr uint32_t MARK_VERSION = 1;

struct MarkFile {
    char magic[8];  // "tenureRE"
    uint32_t version;
    uint32_t checksum;  // covers all other fields
    uint8_t cluster_id[16];
    uint64_t host_id;
    uint64_t number;  // the number of a synced batch
};

struct BatchHeader {
    uint32_t magic;
    uint32_t checksum;  // covers the rest of this header and, through `body_checksum`, the whole batch
    uint64_t salt;
    uint64_t offset;  // of this header in its file
    uint64_t synced;  // everything below was known to be durable when this was written; <= offset
    uint64_t body_bytes;
    uint64_t number;  // sequence number, continuous across segments
    uint32_t previous;  // the checksum of the previous batch, or of the segment header for the first batch
    uint32_t body_checksum;
    uint32_t record_count;
    uint32_t flags;
};

struct RecordHeader {
    uint32_t length;  // of the payload, without padding
    uint16_t kind;
    uint8_t flags;
    uint8_t entry_kind;
    uint32_t group;
    uint32_t unused;
};

struct EntryPayload {
    uint64_t term;
    uint64_t index;
};

struct HardStatePayload {
    uint64_t term;
    uint64_t vote;
    uint64_t commit;
    int64_t promise_bound_ns;
    uint64_t founders;
    uint64_t group_nonce;
    uint64_t lost_ack_term;
    uint64_t lost_ack_index;
};

struct SnapshotPayload {  // member ids follow: voters, outgoing, learners, learners_next
    uint64_t index;
    uint64_t term;
    uint16_t counts[4];
    uint64_t auto_leave;
};

// A snapshot file is its header, then chunks (a ChunkHeader and its bytes), then a footer. Each checksum is seeded with the
// previous one, which detects missing, duplicated and reordered chunks.
constexpr uint32_t SNAPSHOT_VERSION = 1;

struct SnapshotHeader {
    char magic[8];  // "tenureSN"
    uint32_t version;
    uint32_t checksum;  // covers all other fields
    uint8_t cluster_id[16];
    uint32_t group;
    uint32_t auto_leave;
    uint64_t index;
    uint64_t term;
    uint16_t counts[4];      // voters, outgoing, learners, learners_next
    uint64_t members[4][32];
};

struct ChunkHeader {
    uint32_t size;  // payload size; 0 marks the footer
    uint32_t checksum;
};

struct SnapshotFooter {
    ChunkHeader end;
    uint64_t payload_bytes;
    uint64_t chunks;
};

static_assert(sizeof(SnapshotHeader) == 1088 && sizeof(ChunkHeader) == 8 && sizeof(SnapshotFooter) == 24, "format");
static_assert(sizeof(IdentityFile) == 64 && sizeof(SegmentHeader) == 128 && sizeof(BatchHeader) == 64, "format");
static_assert(sizeof(RecordHeader) == 16 && sizeof(EntryPayload) == 16 && sizeof(MarkFile) == 48, "format");
static_assert(sizeof(HardStatePayload) == 64 && sizeof(SnapshotPayload) == 32, "format");

inline uint32_t file_header_checksum(const void* header, size_t size) noexcept {
    const char* bytes = static_cast<const char*>(header);
    return crc32c(crc32c(0, bytes, 12), bytes + 16, size - 16);
}

inline uint32_t batch_header_checksum(const BatchHeader* header) noexcept {
    return crc32c(0, reinterpret_cast<const char*>(header) + 8, sizeof(BatchHeader) - 8);
}

// Whether a batch header is valid at this offset, regardless of what precedes it. A writer cannot know that later bytes
// are durable, so synced <= offset. Trusting a header that claims more would turn the zeros that a repair appends into
// damage.
inline bool batch_header_is_valid(const BatchHeader* header, uint64_t salt, uint64_t offset) noexcept {
    return header->magic == BATCH_MAGIC && header->salt == salt && header->offset == offset && header->synced <= offset &&
           header->checksum == batch_header_checksum(header);
}

inline size_t padded(size_t size) noexcept { return (size + 7) & ~static_cast<size_t>(7); }

}  // namespace tenure
