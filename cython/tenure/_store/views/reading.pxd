"""What Python sees of a committed state: values as bytes, and whether a key has expired. Any thread that has the GIL.

A `View` reads the newest committed state, in the member's process (`LocalView`) or in an attached one (`attached.Reader`).

A key that has expired by a member's clock alone is UNDECIDED: another member may still see it. The group settles it: a request
that reads the key removes it, or finds by the group's time that it has not expired. `settled` reads use only the state.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._store.state.read_log cimport ReadLog
from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Item, Key, Root
from tenure._store.tree.versions cimport Hold, Shared, Slots
from tenure._store.views.journal cimport Journal
from tenure._store.views.prefix_filter cimport PrefixFilter

cdef enum ExpiryState:
    EXPIRY_PENDING = 0
    EXPIRY_PASSED = 1
    EXPIRY_UNDECIDED = 2

cdef struct Held:
    Root root
    Hold* hold                  # in the member's process
    uint32_t cell               # in an attached one


cdef class View:
    cdef const char* base
    cdef const Shared* shared
    cdef Slots* slots
    cdef ReadLog* reads
    cdef Journal* journal
    cdef PrefixFilter* prefix_filter    # of this process
    cdef const atomic[uint64_t]* current_generation
    cdef uint64_t generation    # of the process that made the view

    cdef int begin_hold(self, Held* held) except -1     # of `held.root`, which the caller has pinned
    cdef void end_hold(self, Held* held) noexcept
    # Sleeps on `prefix_filter`, as `filter_sleep` does. False: the member has ended.
    cdef bint await_journal(self, uint32_t round, int64_t deadline_ns) noexcept nogil


cdef inline bint is_ours(View view) noexcept:
    """False in a forked child, which must not touch the view's memory."""
    return view.current_generation.load(memory_order_relaxed) == view.generation    # relaxed: only a fork changes it


cdef View local_view(Store* store, Journal* journal)    # takes over one holder of each
cdef View view_of(object machine)                       # of a `KeyValueMachine`; a view stands for itself
cdef int view_check(View view, uint32_t database) except -1

# `clock`: whose time may say that a key has expired before its state does; null: the state alone counts.
cdef ExpiryState expiry_state_of(const Root* root, const Item* item, const Shared* clock) noexcept nogil
# Both point into their argument. `reads_key` also takes text; False: `key` is of another type, or invalid.
cdef int key_of(bytes data, Key* key) except -1
cdef bint reads_key(object key, Key* name) except -1

# ---- the newest state

# The value of a string, None without one, or UNDECIDED. InvalidArgument: it is a collection.
cdef object view_get(View view, uint32_t database, Key key, bint settled)
cdef object view_get_many(View view, uint32_t database, tuple keys, bint settled)
# The value of a string that has not changed since `version`, even if it has expired; else None.
cdef object view_get_unchanged(View view, uint32_t database, Key key, uint64_t version)
# What is left of the TTL of a key of any type; -1: it has none; None, UNDECIDED.
cdef object view_ttl_ms(View view, uint32_t database, Key key, bint settled)
cdef Root view_root(View view) except *                 # only its counters may be used: its trees may be gone already

# ---- a held state

cdef int view_hold(View view, Held* into) except -1     # the newest one, until `end_hold`
cdef object held_get(View view, const Root* root, uint32_t database, Key key)
cdef object string_of(const char* base, const Item* item)
