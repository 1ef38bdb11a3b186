"""A call: one command with its arguments, the state that it runs on, and its reply.

A call is either a *read* of a committed state, on any thread, or (part of) an *atomic write* on the head, on the
evaluating thread. Command functions do not know which. They find keys with `find_key`, make changes with effects through
`changed`, and reply with `reply_...`. A read-only command gives the same reply both ways.

A refusal before the first change needs no rollback. So a command checks its arguments first, as Redis does, then reads,
then writes.

Commands skip the keys and fields that have expired by the state's logged time. If only the clock says so, a read must not
report one as gone, because another member may still see it. The read sets `undecided`, and runs again as an atomic write, which
logs the time. A command that writes removes the expired items that it names, so applying its effects needs no clock.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.state.elements cimport Type
from tenure._store.state.read_log cimport ReadLog
from tenure._store.state.store cimport Share, Store
from tenure._store.tree.node cimport Item, Key, Root
from tenure._store.tree.versions cimport Savepoint

cdef enum:
    MAX_REPLY = 256 << 20      # the limit of one reply; a command that exceeds it is `lost`

cdef enum CommandFlags:
    FLAG_WRITE = 1 << 0         # may change the state
    FLAG_READ = 1 << 1          # only reads it
    FLAG_GROWS = 1 << 2         # refused when the store is full (Redis: denyoom)
    FLAG_MANY = 1 << 3          # makes several changes, which are all undone if one finds no room
    FLAG_BLOCKING = 1 << 4      # may wait for a key
    FLAG_FAST = 1 << 5          # reported to clients, as in Redis
    FLAG_NO_SCRIPT = 1 << 6     # refused in scripts
    FLAG_NO_MULTI = 1 << 7      # refused between MULTI and EXEC
    FLAG_ADMIN = 1 << 8
    FLAG_PUBSUB = 1 << 9
    FLAG_MOVABLE_KEYS = 1 << 10     # the positions of its keys depend on its arguments
    FLAG_SESSION = 1 << 11      # concerns the connection or the server, not the state; the front end runs it
    FLAG_DANGEROUS = 1 << 12    # in the ACL category @dangerous
    FLAG_MAY_READ = 1 << 13     # may turn out to only read: tried as a read first, as if it were FLAG_READ
    FLAG_WHILE_PAUSED = 1 << 14       # runs while a script is paused, and changes nothing (Redis: allow-busy)
    FLAG_DEDUPLICATED = 1 << 15         # it deduplicates its own retries
    FLAG_NO_TOUCH = 1 << 16     # reading a key with it does not count as a use
    FLAG_SHOWS_USE = 1 << 17    # the leader answers it from the uses of keys, so this member's reads are sent ahead

cdef enum CommandGroup:
    GROUP_GENERIC, GROUP_STRING, GROUP_BITMAP, GROUP_HASH, GROUP_LIST, GROUP_SET, GROUP_SORTED_SET, GROUP_STREAM
    GROUP_HYPERLOGLOG, GROUP_GEO, GROUP_PUBSUB, GROUP_TRANSACTIONS, GROUP_SCRIPTING, GROUP_CONNECTION, GROUP_SERVER
    GROUP_CLUSTER, GROUPS

cdef struct Call

cdef struct Command:
    const char* name            # lower case; of a subcommand "container|name"
    void (*run)(Call* call) noexcept nogil      # null: see FLAG_SESSION; without that, only its subcommands do something
    const char* since           # version of Redis
    const char* summary
    uint32_t flags
    int32_t arity               # the argument count including the name; negative: the minimum
    int32_t first_key           # 0: none
    int32_t last_key            # negative: counted from the end
    int32_t key_step
    int32_t session             # for a connection command, its number in connections/types.pxd; else 0
    CommandGroup group

cdef struct Call:
    const Command* command
    const Key* arguments        # the name first
    uint32_t count
    Store* store                # null: a read
    const char* base            # of the state's space
    const Root* root            # the state that is read
    uint32_t database
    int32_t protocol            # 2 or 3
    int64_t now_ms              # the group's time
    Vec[char]* reply
    bint undecided              # for a read: it must run again as an atomic write
    bint full                   # the store has no room, or the value is too large: the call's changes must be undone
    bint lost                   # no memory for the reply
    uint64_t ticket             # identifies a call that may block; 0: it may not
    bint blocked                # it has blocked, and nothing was replied
    ReadLog* reads              # records the keys that it finds; null: they do not count as used
    uint32_t found              # keyspace hits of a read; those of a write are counted in the store
    uint32_t absent             # ... and misses
    bint undone                 # it was aborted, and the reply says why: its changes must be undone
    # A long atomic write may pause if its caller sets this, and continues with `resume_atomic_write`. Until then the
    # caller keeps the call and its reply, and evaluates nothing else in this store.
    bint pausable
    void (*resume)(Call* call, bint give_up) noexcept nogil         # not null: it is paused
    void* paused                # ... and what `resume` needs
    Savepoint* before           # ... and where the store goes back to if it is given up
    Call* paused_call                # for a command with FLAG_WHILE_PAUSED: the paused call, or null
    Key for_user                # of a script: the user whose permissions apply (users.pxd); empty: unrestricted
    Share share                 # of a script: the keys that it may use


# ---- looking

# Call it before a reply depends on an expiry after the logged time. A read becomes `undecided`; an atomic write logs the time.
cdef void confirm_time(Call* c) noexcept nogil

cdef inline bint has_expired(Call* c, int64_t expiry_ms) noexcept nogil:
    """Whether the reply may treat a key or a field with this expiry (0: none) as gone."""
    if expiry_ms == 0 or expiry_ms > c.now_ms:
        return False
    if expiry_ms > <int64_t>c.root.time_ms:
        confirm_time(c)
    return True

# A live key, or null. Counts nothing. A hash may have expired fields: see commands/live_fields.pxd.
cdef Item* peek_key(Call* c, Key key) noexcept nogil
# The same, as a use of the key. In a command that only reads it counts as a hit or a miss, and a miss has the event `keymiss`.
cdef Item* find_key(Call* c, Key key) noexcept nogil
# The same, for one type. `refused`: the key has another type, and the reply says so.
cdef Item* find_typed(Call* c, Key key, Type type, bint* refused) noexcept nogil
# The same two for a key that is read, such as a source: they count in a command that writes, too.
cdef Item* read_key(Call* c, Key key) noexcept nogil
cdef Item* read_typed(Call* c, Key key, Type type, bint* refused) noexcept nogil
cdef Key string_of(Call* c, const Item* item) noexcept nogil       # the bytes of a string; none for null
cdef const char* type_name(uint32_t type) noexcept nogil           # what Redis calls a kind of values
# Copies the bytes of `keys` into `copies`, so that changes to the store do not affect them. The caller releases `copies`.
# False without memory.
cdef bint copy_keys(Vec[Key]* keys, Vec[char]* copies) noexcept nogil

# ---- changing. False: there is no room, and the function returns at once.

cdef bint changed(Call* c, bint done) noexcept nogil
# Replies with the reason why a call is `full`. True if only its own result is too large, so other writes may succeed.
cdef bint reply_store_full(Call* c) noexcept nogil

# ---- instants. The state and `now_ms` have the group's time, clients have the date: Unix time as the group sees it.

cdef int64_t date_of_time(const Call* c, int64_t time_ms) noexcept nogil
cdef int64_t time_of_date(const Call* c, int64_t date_ms) noexcept nogil       # may be negative

# ---- arguments. False: it is none, and the reply says so.

cdef bint is_word(Key argument, const char* word) noexcept nogil   # ignores case; `word` is in lower case
cdef bint take_integer(Call* c, Key argument, int64_t* value) noexcept nogil
cdef bint take_float(Call* c, Key argument, double* value) noexcept nogil
cdef bint parse_integer(Key text, int64_t* value) noexcept nogil   # as take_integer, without a reply
cdef bint parse_float(Key text, double* value) noexcept nogil
cdef bint parse_unsigned(Key text, uint64_t* value) noexcept nogil      # only digits, up to 64 bits

# ---- replies

cdef void reply_ok(Call* c) noexcept nogil
cdef void reply_simple(Call* c, const char* text) noexcept nogil
cdef void reply_integer(Call* c, int64_t value) noexcept nogil
cdef void reply_bulk(Call* c, Key bytes) noexcept nogil
cdef void reply_text(Call* c, const char* text) noexcept nogil       # as bulk
cdef void reply_float(Call* c, double value) noexcept nogil          # RESP3: a double; RESP2: bulk
cdef void reply_number(Call* c, Key encoded) noexcept nogil          # the same for a number that is already formatted
cdef void reply_nil(Call* c) noexcept nogil
cdef void reply_nil_array(Call* c) noexcept nogil                    # RESP2 has another nil where an array was expected
cdef void reply_array(Call* c, uint64_t count) noexcept nogil
cdef void reply_map(Call* c, uint64_t pairs) noexcept nogil
# Wraps the reply from offset `begin` in an array or map, for a count that was not known in advance.
cdef void reply_array_around(Call* c, size_t begin, uint64_t count) noexcept nogil
cdef void reply_map_around(Call* c, size_t begin, uint64_t pairs) noexcept nogil
cdef void reply_set(Call* c, uint64_t count) noexcept nogil
cdef void reply_boolean(Call* c, bint value) noexcept nogil          # RESP2: 0 or 1
cdef void reply_error(Call* c, const char* text) noexcept nogil      # begins with its name: "ERR ..."
cdef void reply_syntax(Call* c) noexcept nogil
cdef void reply_wrong_arity(Call* c) noexcept nogil
cdef void reply_wrong_type(Call* c) noexcept nogil
cdef void reply_not_an_integer(Call* c) noexcept nogil

# Format a number as Redis does, in at most 32 and 64 characters. Each returns the length.
cdef uint32_t encode_integer(int64_t value, char* into) noexcept nogil
cdef uint32_t encode_float(double value, char* into) noexcept nogil    # shortest that reads back the same (%.17g of Redis 7)
