// The memory layout of a read log; `read_log.pxd` explains it. Zeroed memory is an empty log that records nothing.
#pragma once
#include <atomic>
#include <cstdint>

namespace tenure {

constexpr uint32_t READ_SLOTS = 8192;
constexpr uint32_t READ_REGIONS = 256;

struct ReadLog {
    alignas(64) std::atomic<uint32_t> databases;             // a bit for each database whose reads are recorded
    alignas(64) std::atomic<uint8_t> written[READ_REGIONS];  // whether a region of `slots` may have records
    // Bits 32-63 of a slot hold a key's hash, and bits 0-31 how often the key was read. A slot of 0 is free.
    alignas(64) std::atomic<uint64_t> slots[READ_SLOTS];
};

}  // namespace tenure
