# Python's view of a committed state: values as bytes, and whether a key has expired. Thread-safe; requires the GIL.
#
# A `View` reads the newest committed state, in the member's process (`LocalView`) or in an attached one (`AttachedReader`).
#
# A key that has expired only by a member's clock is UNDECIDED: another member may still show it. The group then confirms the
# expiry: a request that reads the key either removes the key, or finds by the group's time that it has not expired.
# Reads with `settled` ignore the clock, and use only the time recorded in the state.
#
# A claimed key (state/claims.pxd) is UNDECIDED too, even with `settled`. The leader answers a read of it once it is released.

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._store.state.compiled cimport ReadLog, Store
from tenure._store.tree.compiled cimport Hold, Item, Key, Root, Shared, Slots
from tenure._store.views.prefix_filter cimport PrefixFilter

cdef enum ExpiryState:
    EXPIRY_PENDING = 0
    EXPIRY_PASSED = 1
    EXPIRY_UNDECIDED = 2

cdef struct HeldRoot:
    Root root
    Hold* hold                  # in the member's own process: the hold that keeps `root` from being freed
    uint32_t cell               # used in an attached process: the cell of the slot page that names this state


cdef class View:
    cdef const char* base
    cdef const Shared* shared
    cdef Slots* slots
    cdef ReadLog* reads
    cdef Journal* journal
    cdef PrefixFilter* prefix_filter    # the key prefixes that this process watches
    cdef const atomic[uint64_t]* current_generation
    # Detects forks: the value of `current_generation` when the view was made. A forked child finds another value there.
    cdef uint64_t generation

    cdef int begin_hold(self, HeldRoot* held) except -1  # holds `held.root`, which the caller has pinned
    cdef void end_hold(self, HeldRoot* held) noexcept
    # Sleeps on `prefix_filter`, as `filter_sleep` does. Returns False if the member has stopped.
    cdef bint await_journal(self, uint32_t round, int64_t deadline_ns) noexcept nogil


cdef inline bint is_from_this_process(View view) noexcept:
    """Whether this process made the view. False in a forked child, which must not touch the view's memory."""
    # relaxed: only a fork changes `current_generation`
    return view.current_generation.load(memory_order_relaxed) == view.generation


cdef View local_view_new(Store* store, Journal* journal)  # takes ownership of one reference to `store` and one to `journal`
cdef int view_check(View view, uint32_t database) except -1

# Whether a key has expired. With `clock`, a key that has expired by this member's estimate of the group's time, but not by
# the state's time, is EXPIRY_UNDECIDED. If `clock` is null, only the state's time counts.
cdef ExpiryState expiry_state_of(const Root* root, const Item* item, const Shared* clock) noexcept nogil
# `key_from_bytes` and `try_parse_key` make a `Key` that points into the Python object. `try_parse_key` takes bytes or text,
# and returns False if `key` has another type or is invalid.
cdef int key_from_bytes(bytes data, Key* key) except -1
cdef bint try_parse_key(object key, Key* name) except -1

# ---- reads of the newest committed state

# Returns a key's string value, None if the key is missing, or UNDECIDED. Raises InvalidArgument for a collection.
cdef object view_get(View view, uint32_t database, Key key, bint settled)
cdef object view_get_many(View view, uint32_t database, tuple keys, bint settled)
# Returns the remaining TTL of a key of any type: -1 if it has none, None if the key is missing, or UNDECIDED.
cdef object view_ttl_ms(View view, uint32_t database, Key key, bint settled)
# Returns a copy of the newest state's root. The state is not pinned, so its trees may be freed: use only plain fields
# such as the version, time and digests, and follow no tree offset.
cdef Root view_root(View view) except *

# ---- reads of a held state, which stays readable while the store changes

cdef object copy_string_value(const char* base, const Item* item)
