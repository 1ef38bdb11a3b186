# The primitives of RDB, the format in which Redis dumps values.
#
#     length     00nnnnnn; 01nnnnnn n8; 80 n32; 81 n64, big-endian
#     string     length, bytes; or C0 n8, C1 n16, C2 n32: the number, as text; or C3, packed length, length, packed (LZF)
#
# A reader never reads past the end of its input. On malformed input, it sets `failed`.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum RdbType:
    # The type byte before a value.
    VALUE_STRING = 0
    VALUE_LIST = 1
    VALUE_SET = 2
    VALUE_HASH = 4
    VALUE_ZSET = 5              # a sorted set with binary scores of 8 bytes
    VALUE_INTSET = 11
    VALUE_STREAM = 15
    VALUE_HASH_PACKED = 16
    VALUE_ZSET_PACKED = 17
    VALUE_LIST_PACKED = 18
    VALUE_STREAM_2 = 19
    VALUE_SET_PACKED = 20
    VALUE_STREAM_3 = 21         # the last type that Redis and Valkey share
    VALUE_VALKEY_TTL_HASH = 22  # Redis used the number only in release candidates
    VALUE_TTL_HASH = 24         # a hash with field TTLs
    VALUE_TTL_HASH_PACKED = 25
    VALUE_STREAM_4 = 26
    VALUE_STREAM_5 = 27

cdef enum:
    PAYLOAD_VERSION = 10        # Redis 7.0
    TTL_HASH_VERSION = 12       # Redis 7.4
    FIRST_VALKEY_VERSION = 80   # Valkey 9
    FOOTER_BYTES = 10           # the version, and a checksum

cdef struct RdbReader:
    const uint8_t* at
    const uint8_t* end
    bint failed
    Vec[char*] decoded_strings  # allocated copies of strings that were compressed or stored as integers
    uint64_t max_string_bytes   # the size limit of one string
    uint64_t rejected_size      # the size of a string that exceeded `max_string_bytes`; `failed` is then set

cdef struct RdbWriter:
    Vec[char] bytes
    bint out_of_memory          # an allocation failed

cdef void rdb_reader_init(RdbReader* r, Key bytes) noexcept nogil
cdef void rdb_reader_release(RdbReader* r) noexcept nogil
cdef const uint8_t* read_bytes(RdbReader* r, uint64_t size) noexcept nogil     # null if fewer bytes are left
cdef uint64_t read_length(RdbReader* r) noexcept nogil
cdef uint64_t read_little_endian(RdbReader* r, uint32_t bytes) noexcept nogil  # little-endian
cdef Key read_string(RdbReader* r) noexcept nogil           # valid until `rdb_reader_release`

cdef void write_bytes(RdbWriter* w, const void* bytes, uint64_t size) noexcept nogil
cdef void write_length(RdbWriter* w, uint64_t length) noexcept nogil
cdef void write_string(RdbWriter* w, Key bytes) noexcept nogil

cdef uint64_t checksum(const char* bytes, uint64_t size) noexcept nogil

# Returns the RDB version of a payload, or -1 if its checksum is wrong. Every version is accepted, because new versions add
# types and keep the old ones.
cdef int payload_version(Key payload) noexcept nogil
