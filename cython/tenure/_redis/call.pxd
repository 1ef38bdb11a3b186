# A call: one command with its arguments, the state that it runs on, and its reply.
#
# A call is either a *read* of a committed state, on any thread, or (part of) an *atomic write* on the head, on the evaluating
# thread. Command functions do not know which. They find keys with `find_key`, make changes with effects through
# `record_write_result`, and reply with `reply_...`. A read-only command gives the same reply both ways.
#
# An error before the first change needs no rollback. So a command checks its arguments first, as Redis does, then reads, then
# writes.
#
# Commands skip the keys and fields that have expired by the state's logged time. If an item has expired only by the current
# clock, a read must not report it as gone, because another member may still see it. The read sets `undecided`, and runs again
# as an atomic write, which logs the time. A command that writes removes the expired items that it names, so applying its
# effects needs no clock.

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport ReadLog, SlotShare, Store, Type
from tenure._store.tree.compiled cimport Item, Key, Root, Savepoint

cdef enum:
    MAX_REPLY_BYTES = 256 << 20  # in bytes; a call whose reply is longer sets `out_of_memory`

cdef enum CommandFlags:
    FLAG_WRITE = 1 << 0             # may change the state
    FLAG_READ = 1 << 1              # only reads the state
    FLAG_DENY_OOM = 1 << 2          # refused when the store is full (Redis: denyoom)
    FLAG_COMPOUND = 1 << 3          # makes several changes, which are all undone if the store has no space for one
    FLAG_BLOCKING = 1 << 4          # may wait for a key
    FLAG_FAST = 1 << 5              # reported to clients, as in Redis
    FLAG_NO_SCRIPT = 1 << 6         # refused in scripts
    FLAG_NO_MULTI = 1 << 7          # refused between MULTI and EXEC
    FLAG_ADMIN = 1 << 8
    FLAG_PUBSUB = 1 << 9
    FLAG_MOVABLE_KEYS = 1 << 10     # the positions of its keys depend on its arguments
    FLAG_SESSION = 1 << 11          # concerns the connection or the server, not the state; the front end runs it
    FLAG_DANGEROUS = 1 << 12        # in the ACL category @dangerous
    FLAG_TRY_READ_FIRST = 1 << 13   # may turn out to change nothing, so it is first tried as a read
    FLAG_WHILE_PAUSED = 1 << 14     # runs while a script is paused, and changes nothing (Redis: allow-busy)
    FLAG_DEDUPLICATED = 1 << 15     # the command deduplicates its own retries
    FLAG_NO_TOUCH = 1 << 16         # does not count as an access to the key (LRU and LFU)
    FLAG_ACCESS_STATS = 1 << 17     # reports the leader's access statistics, so this member first sends its own reads there
    # For a command with keys: whatever its options, it replies with a number, a status or an id, or with numbers for each
    # argument. So the size of the reply does not depend on what is stored.
    FLAG_SHORT_REPLY = 1 << 18
    FLAG_LINEAR = 1 << 19           # with FLAG_SHORT_REPLY: each call may still copy or search a whole value

cdef enum CommandGroup:
    GROUP_GENERIC, GROUP_STRING, GROUP_BITMAP, GROUP_HASH, GROUP_LIST, GROUP_SET, GROUP_SORTED_SET, GROUP_STREAM
    GROUP_HYPERLOGLOG, GROUP_GEO, GROUP_PUBSUB, GROUP_TRANSACTIONS, GROUP_SCRIPTING, GROUP_CONNECTION, GROUP_SERVER
    GROUP_CLUSTER, COMMAND_GROUP_COUNT

cdef struct Call

cdef struct Command:
    const char* name                        # lower case; "container|name" for a subcommand
    void (*run)(Call* call) noexcept nogil  # null for a FLAG_SESSION command, and for a container of subcommands
    const char* since_version               # the version of Redis that introduced the command
    const char* summary
    uint32_t flags
    int32_t arity                           # the argument count including the name; -N means at least N
    int32_t first_key                       # the position of the first key among the arguments; 0 if none
    int32_t last_key                        # counted from the end if negative
    int32_t key_step
    int32_t session                         # for a connection command, its number in connections/state/types.pxd; else 0
    CommandGroup group

cdef struct Call:
    const Command* command
    const Key* arguments        # the first is the command name
    uint32_t count
    Store* store                # null if the call is a read
    const Store* read_store     # for a read: the store that `root` belongs to, or null. Only for its journal and pins.
    const char* base            # the base address of the state's space
    const Root* root            # the state that is read
    uint32_t database
    int32_t protocol            # 2 or 3
    int64_t now_ms              # the group's time
    Vec[char]* reply
    bint undecided              # a read cannot answer, and must run again as an atomic write
    bint has_claimed_key        # the reason for `undecided` is a claim on a key that the command names
    bint store_full             # the store is full, or the value is too large: the call's changes must be undone
    bint out_of_memory          # the reply did not fit into memory, or exceeds MAX_REPLY_BYTES
    uint64_t waiter_id             # identifies a call that may block; 0 if it must not block
    bint blocked                # the call has blocked, and has not replied
    ReadLog* read_log           # records the keys that the call finds; null if accesses are not recorded
    uint32_t hits               # keyspace hits of a read; a write's hits are counted in the store
    uint32_t misses             # keyspace misses of a read
    bint aborted                # the call was aborted and its changes must be undone; the reply has the reason
    # If the caller sets `pausable`, a long atomic write may pause, and continues with `resume_atomic_write`. Until then, the
    # caller keeps the call and its reply, and evaluates nothing else in this store.
    bint pausable
    void (*resume)(Call* call, bint give_up) noexcept nogil  # not null while the call is paused
    void* paused_state          # while paused: the state that `resume` needs
    Savepoint* savepoint        # while paused: the savepoint to roll back to if the call is aborted
    Call* paused_call           # for a command with FLAG_WHILE_PAUSED: the paused call, or null
    Key acl_user                # for a script: the user whose permissions apply (users.pxd); empty if unrestricted
    SlotShare slot_share        # for a script: the hash slots that it may use


# ---- key lookup

# Call this before a reply depends on an expiry that is later than the logged time. A read becomes `undecided`; an atomic
# write logs the time.
cdef void confirm_time(Call* c) noexcept nogil

cdef inline bint has_expired(Call* c, int64_t expiry_ms) noexcept nogil:
    """Whether the reply may treat a key or a field with this expiry (0: none) as gone."""
    if expiry_ms == 0 or expiry_ms > c.now_ms:
        return False
    if expiry_ms > <int64_t>c.root.time_ms:
        confirm_time(c)
    return True

# Call this before a reply depends on the keys with first <= key < end (null bytes: no upper bound). If one is claimed
# (_store/state/claims.pxd), the call becomes `undecided`, and the leader undoes it and makes it wait. Returns whether none is.
cdef bint check_unclaimed_range(Call* c, Key first, Key end) noexcept nogil
cdef void report_claim(Call* c, const Item* claim) noexcept nogil      # the same for a claim that was found; it may be null

# Returns the key's item, or null if the key is missing or has expired. A claim is reported. Records no access, hit or miss. A
# hash may still have expired fields: see commands/live_fields.pxd.
cdef Item* peek_key(Call* c, Key key) noexcept nogil
# Like `peek_key`, but records an access. A read-only command also counts a hit or a miss, and a miss emits `keymiss`.
cdef Item* find_key(Call* c, Key key) noexcept nogil
# Like `find_key`, with a type check. If the key has another type, sets `refused` and replies WRONGTYPE.
cdef Item* find_typed(Call* c, Key key, Type type, bint* refused) noexcept nogil
# Like `find_key` and `find_typed`, but a write command counts the hit or miss too. Typically used for source keys.
cdef Item* read_key(Call* c, Key key) noexcept nogil
cdef Item* read_typed(Call* c, Key key, Type type, bint* refused) noexcept nogil
cdef Key string_or_empty(Call* c, const Item* item) noexcept nogil  # the bytes of a string; empty for a null item
cdef const char* type_name(uint32_t type) noexcept nogil            # the name that TYPE replies with
# Copies the bytes of `keys` into `copies`, so that changes to the store do not affect them. The caller releases `copies`.
# False if out of memory.
cdef bint copy_keys(Vec[Key]* keys, Vec[char]* copies) noexcept nogil

# ---- changes. Pass each change's result to `record_write_result`. False means `store_full`, and the command must return.

cdef bint record_write_result(Call* c, bint done) noexcept nogil
# Replies with the reason for `store_full`. Returns True if the call exceeded a size limit, so other writes may succeed.
cdef bint reply_store_full(Call* c) noexcept nogil
# Replies that a write did not fit, and says whether the store is full or an allocation has failed.
cdef void reply_no_space(Call* c) noexcept nogil

# ---- time. The state and `now_ms` use the group's time. Clients use the *date*: Unix time as the group sees it.

cdef int64_t time_to_date(const Call* c, int64_t time_ms) noexcept nogil
cdef int64_t date_to_time(const Call* c, int64_t date_ms) noexcept nogil       # may be negative

# ---- arguments. If an argument is invalid, the `take_` functions reply with an error and return False.

cdef bint is_keyword(Key argument, const char* word) noexcept nogil  # ignores case; `word` is in lower case
cdef bint parse_integer_or_reply(Call* c, Key argument, int64_t* value) noexcept nogil
cdef bint parse_float_or_reply(Call* c, Key argument, double* value) noexcept nogil
cdef bint parse_integer(Key text, int64_t* value) noexcept nogil     # as parse_integer_or_reply, without a reply
cdef bint parse_float(Key text, double* value) noexcept nogil
cdef bint parse_unsigned(Key text, uint64_t* value) noexcept nogil      # only digits, up to 64 bits

# ---- replies

cdef void reply_ok(Call* c) noexcept nogil
cdef void reply_simple(Call* c, const char* text) noexcept nogil
cdef void reply_integer(Call* c, int64_t value) noexcept nogil
cdef void reply_bulk(Call* c, Key bytes) noexcept nogil
cdef void reply_text(Call* c, const char* text) noexcept nogil       # as a bulk string
cdef void reply_float(Call* c, double value) noexcept nogil          # RESP3: a double; RESP2: a bulk string
# like `reply_float`, for a number that is already formatted
cdef void reply_formatted_float(Call* c, Key encoded) noexcept nogil
cdef void reply_nil(Call* c) noexcept nogil
cdef void reply_nil_array(Call* c) noexcept nogil                    # RESP2 has a separate nil for arrays
cdef void reply_array(Call* c, uint64_t count) noexcept nogil
cdef void reply_map(Call* c, uint64_t pairs) noexcept nogil
# Wraps the reply from offset `begin` in an array or map, for a count that was not known in advance.
cdef void insert_array_header(Call* c, size_t begin, uint64_t count) noexcept nogil
cdef void insert_map_header(Call* c, size_t begin, uint64_t pairs) noexcept nogil
cdef void reply_set(Call* c, uint64_t count) noexcept nogil
cdef void reply_boolean(Call* c, bint value) noexcept nogil          # RESP2: 0 or 1
cdef void reply_error(Call* c, const char* text) noexcept nogil      # `text` begins with the error code: "ERR ..."
cdef void reply_syntax_error(Call* c) noexcept nogil
cdef void reply_wrong_arity(Call* c) noexcept nogil
cdef void reply_wrong_type(Call* c) noexcept nogil
cdef void reply_not_an_integer(Call* c) noexcept nogil

# Format a number as Redis does, in at most 32 and 64 characters. Each returns the length.
cdef uint32_t format_redis_integer(int64_t value, char* into) noexcept nogil
# %.17g as in Redis 7, which parses back to the same value
cdef uint32_t format_redis_float(double value, char* into) noexcept nogil
