"""Exposes the fuzz targets to Python by name, to run single inputs or libFuzzer (`tests/fuzz/worker.py`).

For an input of n bytes, peak memory must not exceed n * `bytes_per_byte` + `base_bytes` (an empty store's tables take 2 MiB).
Only the fuzzing build tracks allocations and checks this limit.
"""

from libc.stdint cimport UINT32_MAX, uint64_t, uintptr_t

from collections import namedtuple

cdef enum:
    KIBIBYTE = 1024
    MEBIBYTE = 1 << 20

cdef struct TargetSpec:
    const char* name
    Target run
    Resealer reseal
    uint64_t bytes_per_byte
    uint64_t base_bytes
    uint64_t longest_input


cdef inline bint match_letter(Cursor* cursor, char letter, uint64_t* accepted) noexcept nogil:
    if read_u8(cursor) != letter:
        return False
    accepted[0] += 1
    return True


cdef const char* fuzz_canary(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    """Fails for one input in 2^48, to verify that the fuzzer is coverage-guided."""
    cdef Cursor c = Cursor(data, data + size)
    # Unrolled, so that each letter has its own coverage edge.
    if (match_letter(&c, c"c", accepted) and match_letter(&c, c"a", accepted) and match_letter(&c, c"n", accepted)
            and match_letter(&c, c"a", accepted) and match_letter(&c, c"r", accepted) and match_letter(&c, c"y", accepted)):
        return b"the canary sings"
    return NULL


cdef enum:
    TARGET_COUNT = 14

cdef TargetSpec[TARGET_COUNT] descriptions


cdef void register_target(
        int slot, const char* name, Target run, Resealer reseal, uint64_t bytes_per_byte, uint64_t base_bytes,
        uint64_t longest_input) noexcept nogil:
    descriptions[slot].name = name
    descriptions[slot].run = run
    descriptions[slot].reseal = reseal
    descriptions[slot].bytes_per_byte = bytes_per_byte
    descriptions[slot].base_bytes = base_bytes
    descriptions[slot].longest_input = longest_input


register_target(0, b"canary", fuzz_canary, NULL, 0, 0, 16)
register_target(1, b"frame", fuzz_frame, reseal_frames, 4, 8 * KIBIBYTE, 4096)
register_target(2, b"message", fuzz_message, NULL, 4, 4 * KIBIBYTE, 4096)
register_target(3, b"handshake", fuzz_handshake, NULL, 1, KIBIBYTE, 128)
register_target(4, b"resp", fuzz_resp, NULL, 64, 8 * KIBIBYTE, 4096)
# replies reach 256 MiB; buffers grow by doubling
register_target(5, b"redis", fuzz_redis, mutate_header, 0, 1024 * MEBIBYTE, 4096)
register_target(6, b"log", fuzz_log, reseal_log, 16, 8 * MEBIBYTE, 16384)
register_target(7, b"history", fuzz_history, NULL, 2048, 16 * MEBIBYTE, 512)
register_target(8, b"snapshot", fuzz_snapshot, reseal_snapshot, 32, 4 * MEBIBYTE, 8192)
register_target(9, b"entry", fuzz_entry, stretch_string, 0, 96 * MEBIBYTE, 4096)
register_target(10, b"dump", fuzz_dump, stretch_string, 0, 96 * MEBIBYTE, 4096)
register_target(11, b"core", fuzz_core, NULL, 2 * KIBIBYTE, 64 * KIBIBYTE, 1024)
register_target(12, b"roster", fuzz_roster, NULL, 64, 16 * KIBIBYTE, 4096)
register_target(13, b"waiting", fuzz_waiting, NULL, 0, 96 * MEBIBYTE, 1024)

Addresses = namedtuple("Addresses", ["run", "reseal", "bytes_per_byte", "base_bytes", "longest_input"])


class InvariantViolated(AssertionError):
    """The code under test broke an invariant for this input."""


cdef const TargetSpec* find_target(str name) except NULL:
    if name not in NAMES:
        raise ValueError(f"no target is called {name}; there are {', '.join(NAMES)}")
    return &descriptions[NAMES.index(name)]


NAMES = tuple([(<bytes> descriptions[slot].name).decode() for slot in range(TARGET_COUNT)])


def run(str name not None, bytes data not None) -> int:
    """Run a target on one input. Returns how many items it accepted.

    Raises:
        InvariantViolated: if a check fails.
    """
    cdef const TargetSpec* description = find_target(name)
    cdef uint64_t accepted = 0
    cdef const char* begin = <char*> data
    cdef size_t size = len(data)
    cdef const char* violation
    with nogil:
        violation = description.run(begin, size, &accepted)
    if violation != NULL:
        raise InvariantViolated((<bytes> violation).decode())
    return accepted


def reseal(str name not None, bytes data not None, uint64_t seed=1) -> bytes:
    """Repair most checksums of a mutated input, as the engine does before it runs the input."""
    cdef const TargetSpec* description = find_target(name)
    cdef bytearray copy = bytearray(data)
    cdef size_t size = len(copy), capacity = size + 64
    if description.reseal == NULL:
        return data
    copy.extend(bytes(64))
    size = description.reseal(<char*> copy, size, capacity, <unsigned int> (seed & UINT32_MAX))
    return bytes(copy[:size])


def addresses(str name not None) -> Addresses:
    """Return a target's function addresses and memory limits, for the fuzzer."""
    cdef const TargetSpec* description = find_target(name)
    return Addresses(
        <uintptr_t> description.run, <uintptr_t> description.reseal, description.bytes_per_byte, description.base_bytes,
        description.longest_input)
