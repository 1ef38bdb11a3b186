# The layout of a stream in the store: one collection, whose elements are records of several kinds.
#
#     00                                  the head: the last id, the highest deleted id, the number of entries ever added
#     01 id                               an entry: its fields and their values
#     02 name                             a consumer group: its last delivered id
#     03 group name                       a consumer: its number, and when it was last seen
#     04 group consumer                   a consumer's name, by its number
#     05 group id                         a pending (unacknowledged) entry: its consumer, delivery time and delivery count
#     06 group consumer id                the index of pending entries by consumer; no value
#
# An id is two numbers of 8 bytes. Groups and consumers have numbers of 4 bytes, which are never reused. So the record of
# a pending entry is small. All numbers are big-endian, so the records of each kind are sorted.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._redis.compiled cimport Call
from tenure._store.state.compiled cimport Element, ElementWalk
from tenure._store.tree.compiled cimport Item, Key

cdef enum RecordKind:
    HEAD_RECORD = 0
    ENTRY_RECORD = 1
    GROUP_RECORD = 2
    CONSUMER_RECORD = 3
    CONSUMER_NAME_RECORD = 4
    PENDING_RECORD = 5
    CONSUMER_PENDING_RECORD = 6

cdef struct StreamId:
    uint64_t ms
    uint64_t sequence

# The next four structs are stored byte for byte, and have no padding.
cdef struct StreamHead:
    StreamId last_id
    StreamId max_deleted_id     # the highest id that XDEL removed
    uint64_t entries_added      # the number of entries ever added
    uint64_t groups_created     # the number of consumer groups ever created

cdef struct ConsumerGroup:
    StreamId last_delivered_id  # the last delivered id
    int64_t entries_read        # entries-read: the number of entries up to `last_delivered_id`; -1 if unknown
    uint32_t number
    uint32_t consumers_created  # the number of consumers ever created

cdef struct Consumer:
    int64_t seen_ms
    uint64_t number

cdef struct PendingEntry:
    int64_t delivered_ms
    int64_t delivery_count
    uint64_t consumer

cdef struct Stream:
    Call* call
    Key key
    Item* item                  # null if the stream does not exist
    StreamHead head

cdef struct RecordKey:
    char bytes[32]
    uint32_t size


# ---- ids

cdef inline int id_compare(StreamId a, StreamId b) noexcept nogil:
    if a.ms != b.ms:
        return -1 if a.ms < b.ms else 1
    return -1 if a.sequence < b.sequence else a.sequence > b.sequence

cdef inline bint id_is_zero(StreamId id) noexcept nogil:
    return id.ms == 0 and id.sequence == 0

cdef StreamId make_stream_id(uint64_t ms, uint64_t sequence) noexcept nogil
cdef bint id_step(StreamId* id, bint back) noexcept nogil       # moves to the next or previous id; False if there is none
cdef void reply_id(Call* c, StreamId id) noexcept nogil
# Parses `ms-sequence` or `ms`. `sequence` is the default for the second form.
cdef bint parse_id(Key text, uint64_t sequence, StreamId* id) noexcept nogil
# replies with an error and returns False if the id is invalid
cdef bint parse_id_or_reply(Call* c, Key text, StreamId* id) noexcept nogil
# Parses a bound of a range: `-`, `+`, an id, or `(` and an id for an exclusive bound.
cdef bint parse_id_bound(Call* c, Key text, bint begins, StreamId* id) noexcept nogil

# ---- keys of records

cdef RecordKey kind_key(RecordKind kind) noexcept nogil
cdef RecordKey entry_key(StreamId id) noexcept nogil
# The prefix of a group's records.
cdef RecordKey group_key(RecordKind kind, uint64_t group) noexcept nogil
cdef RecordKey consumer_key(RecordKind kind, uint64_t group, uint64_t consumer) noexcept nogil
cdef RecordKey pending_key(uint64_t group, StreamId id) noexcept nogil
cdef RecordKey consumer_pending_key(uint64_t group, uint64_t consumer, StreamId id) noexcept nogil
cdef StreamId record_id(const Element* element) noexcept nogil  # the id at the end of a key
cdef Key record_name(const Element* element) noexcept nogil     # the name in the key of a group's or a consumer's record

# ---- reading

# Looks up the stream. If the key has another type, replies WRONGTYPE and returns False.
cdef bint stream_open(Stream* s, Call* c, Key key) noexcept nogil
# Like `stream_open`, but a write command counts the hit or miss too.
cdef bint stream_open_for_read(Stream* s, Call* c, Key key) noexcept nogil
cdef bint record_find(const Stream* s, const RecordKey* key, Element* element) noexcept nogil
cdef uint64_t count_records_below(const Stream* s, const RecordKey* key) noexcept nogil
# Counts the records with this prefix.
cdef uint64_t records_count(const Stream* s, const RecordKey* prefix) noexcept nogil
cdef void records_seek(const Stream* s, const RecordKey* key, ElementWalk* w) noexcept nogil
# The walk's current element, if it has this prefix.
cdef bint record_at(const ElementWalk* w, const RecordKey* prefix, Element* element) noexcept nogil
cdef uint64_t entries_count(const Stream* s) noexcept nogil
cdef uint64_t count_entries_between(const Stream* s, StreamId first, StreamId last) noexcept nogil
cdef bint entry_at_end(const Stream* s, bint last, Element* element) noexcept nogil     # False if there is no entry
cdef bint group_find(const Stream* s, Key name, ConsumerGroup* group) noexcept nogil
cdef bint consumer_find(const Stream* s, const ConsumerGroup* group, Key name, Consumer* consumer) noexcept nogil
cdef bint pending_find(const Stream* s, uint64_t group, StreamId id, PendingEntry* pending) noexcept nogil

# ---- changes. These return False if the store is full.

cdef bint record_drop(Stream* s, const RecordKey* key) noexcept nogil
# Removes the first `count` records with this prefix. There must be at least that many.
cdef bint records_drop(Stream* s, const RecordKey* prefix, uint64_t count) noexcept nogil
# Stores `s.head`, and creates the stream if necessary.
cdef bint stream_head_put(Stream* s) noexcept nogil
cdef bint entry_put(Stream* s, StreamId id, const Key* fields, uint32_t count) noexcept nogil
cdef bint group_put(Stream* s, Key name, const ConsumerGroup* group) noexcept nogil
cdef bint group_drop(Stream* s, Key name) noexcept nogil
cdef bint consumer_drop(Stream* s, const ConsumerGroup* group, Key name) noexcept nogil
# Marks the named consumer as seen now, and creates it if necessary.
cdef bint consumer_touch(Stream* s, Key group_name, ConsumerGroup* group, Key name, Consumer* consumer) noexcept nogil
cdef bint pending_put(Stream* s, uint64_t group, StreamId id, const PendingEntry* pending) noexcept nogil
cdef bint pending_drop(Stream* s, uint64_t group, StreamId id) noexcept nogil           # also False if the entry is not pending

# ---- replies

cdef void reply_entry(Call* c, const Element* element) noexcept nogil
