# The primitives of RDB, the format in which Redis dumps values.
#
#     length     00nnnnnn; 01nnnnnn n8; 80 n32; 81 n64, big-endian
#     string     length, bytes; or C0 n8, C1 n16, C2 n32: the number, as text; or C3, packed length, length, packed (LZF)
#
# A reader never reads past the end of its input. On malformed input, it sets `bad`.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum Value:
    # The type byte before a value.
    VALUE_STRING = 0
    VALUE_LIST = 1
    VALUE_SET = 2
    VALUE_HASH = 4
    VALUE_SCORES = 5            # a sorted set with binary scores of 8 bytes
    VALUE_INTEGERS = 11
    VALUE_STREAM = 15
    VALUE_HASH_PACKED = 16
    VALUE_SCORES_PACKED = 17
    VALUE_LIST_PACKED = 18
    VALUE_STREAM_2 = 19
    VALUE_SET_PACKED = 20
    VALUE_STREAM_3 = 21         # the last type that Redis and Valkey share
    VALUE_VALKEY_TIMED_HASH = 22    # Redis used the number only in release candidates
    VALUE_TIMED_HASH = 24       # a hash with field TTLs
    VALUE_TIMED_HASH_PACKED = 25
    VALUE_STREAM_4 = 26
    VALUE_STREAM_5 = 27

cdef enum:
    PAYLOAD_VERSION = 10        # Redis 7.0
    TIMED_HASH_VERSION = 12     # Redis 7.4
    FIRST_VALKEY_VERSION = 80   # Valkey 9
    FOOT_BYTES = 10             # the version, and a checksum

cdef struct Reading:
    const uint8_t* at
    const uint8_t* end
    bint bad
    Vec[char*] unpacked         # allocated copies of strings that were compressed or stored as integers
    uint64_t most               # the size limit of one string
    uint64_t too_large          # the size of a string that exceeded `most`; `bad` is then set

cdef struct Writing:
    Vec[char] bytes
    bint lost                   # an allocation failed

cdef void reading_begin(Reading* r, Key bytes) noexcept nogil
cdef void reading_release(Reading* r) noexcept nogil
cdef const uint8_t* read_bytes(Reading* r, uint64_t size) noexcept nogil     # null if fewer bytes are left
cdef uint64_t read_length(Reading* r) noexcept nogil
cdef uint64_t read_little(Reading* r, uint32_t bytes) noexcept nogil         # little-endian
cdef Key read_string(Reading* r) noexcept nogil             # valid until `reading_release`

cdef void write_bytes(Writing* w, const void* bytes, uint64_t size) noexcept nogil
cdef void write_length(Writing* w, uint64_t length) noexcept nogil
cdef void write_string(Writing* w, Key bytes) noexcept nogil

cdef uint64_t checksum(const char* bytes, uint64_t size) noexcept nogil

# Returns the RDB version of a payload, or -1 if its checksum is wrong. Every version is accepted, because new versions add
# types and keep the old ones.
cdef int payload_version(Key payload) noexcept nogil
