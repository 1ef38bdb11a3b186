"""`LeaseReads`: reads of keys by the lease or a grant, each as one compiled call. Any thread.

Most reads find a valid lease, a key whose expiry is not in doubt, and arguments of the usual types. Those are answered
here. All others take the general path, which a Python subclass implements. Both give the same answers and errors.

Each call takes a fence of its own and only then pins a state:

    lease word -> clock -> comparison -> applied index (acquire) -> state

The machine publishes a state before its applied index, so the state is at least as new as that index, which covers
whatever any client was told before the call began. The lease need not be checked again after the lookup: the instant of
the comparison lies within the call, and at that instant the answer was true. So a thread may be paused between any
two steps.

Under a grant, a follower also loads the end of its log, before the applied index. The entries between the two must leave the
keys alone (rule 15).

A read with `max_age` needs no lease if the state is recent enough (rule 12). The order is the same:

    fresh_ns (acquire) -> clock -> comparison -> state

A copy that follows a log in PostgreSQL has no fence. `copy_reads.pyx` decides for it.

A store over several groups passes a read of one key to the `LeaseReads` of the group that owns the key.
"""

cimport cython
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.fence cimport (
    ClosableFence, Cover, ReadCounts, count_hit, count_miss, cover_unless_closed, hits_of, is_whole, misses_of,
)
from tenure._core.read_source cimport ReadHandle, ReadSource
from tenure._store.age cimport age_s, at_most_s
from tenure._store.attached cimport Reader, reader_cover
from tenure._store.copy_reads cimport CopyCell, CopyReader, age_for, copy_covers, current_of
from tenure._store.freshness cimport at_most_real_s
from tenure._store.hash_slots cimport owner_of
from tenure._store.machine cimport KeyValueMachine
from tenure._store.mapping cimport is_alive
from tenure._store.native_reads cimport point_at_reader
from tenure._store.node cimport Key
from tenure._store.reading cimport View, is_ours, reads_key, view_get, view_get_many, view_ttl_ms
from tenure._store.received cimport covers_key

import gc
import math

from tenure._store.held_state import Snapshot
from tenure._store.reading import Answer

cdef object UNDECIDED = Answer.UNDECIDED
cdef object FOR_EVER = math.inf


cdef bint is_usual(object timeout) noexcept:
    """Whether the general path would accept this timeout. Its value is irrelevant, because a lease read never waits."""
    return timeout is None or type(timeout) is float or type(timeout) is int


cdef inline bint may_read(View view, Cover cover, object key, Key* name) except -1:
    return view is not None and reads_key(key, name) and covers_key(view.shared, cover, name[0])


cdef inline CopyReader usable_copy(CopyCell cell, object timeout, object max_age, double* limit_s):
    cdef CopyReader reader = current_of(cell)
    if reader is None or not is_ours(reader.view) or not is_usual(timeout) or not is_usual(max_age):
        return None
    limit_s[0] = 0 if max_age is None else <double>max_age
    return reader if limit_s[0] >= 0 else None


cdef inline bint may_read_copy(CopyReader reader, double limit_s, object key, Key* name) except -1:
    return reader is not None and reads_key(key, name) and copy_covers(reader.freshness, reader.use, name[0], limit_s)


cdef object look_in_copy(CopyCell cell, object key, object timeout, object max_age):
    cdef Key name
    cdef double limit_s = 0
    cdef CopyReader reader = usable_copy(cell, timeout, max_age, &limit_s)
    return view_get(reader.view, 0, name, False) if may_read_copy(reader, limit_s, key, &name) else UNDECIDED


cdef object many_in_copy(CopyCell cell, object keys, object timeout, object max_age):
    cdef Key name
    cdef double limit_s = 0
    cdef CopyReader reader = usable_copy(cell, timeout, max_age, &limit_s)
    if reader is None or (type(keys) is not list and type(keys) is not tuple):
        return UNDECIDED
    cdef tuple wanted = tuple(keys)     # a private copy
    for key in wanted:
        if not may_read_copy(reader, limit_s, key, &name):
            return UNDECIDED
    return view_get_many(reader.view, 0, wanted, False)


cdef object left_ms_in_copy(CopyCell cell, object key, object timeout):
    cdef Key name
    cdef double limit_s = 0
    cdef CopyReader reader = usable_copy(cell, timeout, None, &limit_s)
    return view_ttl_ms(reader.view, 0, name, False) if may_read_copy(reader, limit_s, key, &name) else UNDECIDED


cdef object hold_copy(CopyCell cell, double max_age):
    cdef CopyReader reader = current_of(cell)
    if reader is None or not is_ours(reader.view) or not max_age > 0:
        return UNDECIDED
    cdef double age = age_for(reader.freshness, reader.use, max_age)
    if not age < max_age:
        return UNDECIDED
    state = Snapshot(reader.view)
    age = max(age, at_most_real_s(state.overdue_ms() * 1000000))
    return (state, age) if age < max_age else UNDECIDED


@cython.final
cdef class ReaderCell:
    """The current `Reader` of an attached process, or None. Any thread may replace it, after a takeover or a fork."""
    cdef Reader current
    cdef ReadSource source          # shows `current` to the C interface
    cdef ReadCounts counts
    cdef object __weakref__

    def __cinit__(self):
        self.source = ReadSource()

    cdef inline Reader load(self):
        with cython.critical_section(self):
            return self.current

    @property
    def reader(self):
        return self.load()

    @reader.setter
    def reader(self, Reader reader):
        with cython.critical_section(self):
            point_at_reader(self.source, reader)
            self.current, reader = reader, self.current     # the former one is unmapped outside the lock

    def note_hit(self) -> None:
        """Count a read of the general path that a lease or a grant has covered."""
        count_hit(&self.counts)

    def note_miss(self) -> None:
        """Count a read that asks the holder."""
        count_miss(&self.counts)

    def read_counts(self) -> tuple:
        """The hits and the misses so far."""
        return hits_of(&self.counts), misses_of(&self.counts)


cdef class LeaseReads:
    """The base of `tenure.coordinator.KeyValue`, which implements the general path.

    The methods that end in `_now` return UNDECIDED if the general path is needed: there is no valid lease or grant, a
    key's value or expiry is in doubt, or an argument is unusual or invalid.
    """
    cdef ClosableFence fence        # with `view`, in the member's own process
    cdef View view
    cdef ReaderCell cell            # in an attached process
    cdef CopyCell copy              # over PostgreSQL
    cdef tuple owners               # over several groups: the `LeaseReads` of each; set once

    def __init__(self, ClosableFence fence, machine):
        """Without a `fence`, everything takes the general path unless `machine` is a `ReaderCell` or a `CopyCell`."""
        if fence is not None:
            self.view = (<KeyValueMachine?>machine).view
            self.fence = fence
        elif isinstance(machine, ReaderCell):
            self.cell = machine
        elif isinstance(machine, CopyCell):
            self.copy = machine

    def _route_to(self, tuple owners not None):
        """Pass reads of one key to these stores, in the order in which they own the slots. Call it before any read."""
        if not owners or not all(isinstance(one, LeaseReads) for one in owners):
            raise TypeError("owners: one store for each group is needed")
        self.owners = owners

    def _move_to(self, ClosableFence fence not None, KeyValueMachine machine not None):
        """Read from the member that follows a failed one, whose fence never holds again."""
        former = [self.fence, self.view]
        # Without a GIL, a reader may be between its load of a field and its reference. It must neither meet a freed object,
        # nor the new fence with the old view. A collection stops all threads outside such steps, and only it frees a cycle.
        former.append(former)
        self.fence.close()
        self.view = machine.view
        gc.collect(0)
        self.fence = fence

    @cython.final
    cdef inline object counted(self, found):
        """Return `found`, and count a hit if it is an answer. The general path counts all other reads."""
        if found is not UNDECIDED:
            count_hit(&self.fence.fence.counts if self.cell is None else &self.cell.counts)
        return found

    @cython.final
    cdef inline LeaseReads owner(self, Key name):
        return <LeaseReads>self.owners[owner_of(name, len(self.owners))]

    @cython.final
    cdef inline View fenced_view(self, timeout, Cover* cover):
        """The view to read from as far as `cover` allows, or None."""
        cdef Reader reader
        if not is_usual(timeout):
            return None
        if self.fence is not None:
            cover[0] = cover_unless_closed(self.fence)
            return self.view if cover.applied >= 0 else None
        if self.cell is None:
            return None
        reader = self.cell.load()
        if reader is None:
            return None
        cover[0] = reader_cover(reader)
        return reader if cover.applied >= 0 else None

    cdef inline View open_view(self):
        """The view of a member that still runs, else None. A dead member's view lacks the writes made through its successor."""
        cdef Reader reader
        if self.fence is not None:
            # relaxed: as in `cover_unless_closed`
            return self.view if is_ours(self.view) and not self.fence.closed.load(memory_order_relaxed) else None
        if self.cell is None:
            return None
        reader = self.cell.load()
        return reader if reader is not None and is_ours(reader) and is_alive(reader.words) else None

    @cython.final
    cdef inline View usable_view(self, timeout, max_age, Cover* cover):
        """As `fenced_view`. A view that is recent enough covers every key."""
        cdef View view
        cdef double limit_s
        if max_age is not None:
            if not is_usual(max_age) or not is_usual(timeout):
                return None
            limit_s = max_age
            view = self.open_view()
            if view is None or age_s(view.shared) < limit_s:
                cover[0] = Cover(0, 0)
                return view
            if not limit_s >= 0:    # negative or NaN
                return None
        return self.fenced_view(timeout, cover)

    @cython.final
    cdef inline object look_now(self, key, timeout, max_age):
        if self.copy is not None:
            return look_in_copy(self.copy, key, timeout, max_age)
        cdef Key name
        if not reads_key(key, &name):
            return UNDECIDED
        if self.owners is not None:
            return self.owner(name).look_up(name, timeout, max_age)
        return self.look_up(name, timeout, max_age)

    @cython.final
    cdef inline object look_up(self, Key name, timeout, max_age):
        cdef Cover cover = Cover(-1, 0)
        cdef View view = self.usable_view(timeout, max_age, &cover)
        if view is None or not covers_key(view.shared, cover, name):
            return UNDECIDED
        found = view_get(view, 0, name, False)
        return self.counted(found) if max_age is None else found

    def get(self, key, default=None, *, max_age=None, timeout=None):
        """Return the value of `key` as bytes, or `default` if the key does not exist.

        Args:
            key: text or bytes.
            default: the result for a missing key.
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        value = self.look_now(key, timeout, max_age)
        if value is UNDECIDED:
            value = self._get_generally(key, timeout, max_age)
        return default if value is None else value

    def _get_now(self, key, timeout, max_age):
        """What `get` returns."""
        return self.look_now(key, timeout, max_age)

    def _get_many_now(self, keys, timeout, max_age):
        """The values of several keys at one instant."""
        if self.copy is not None:
            return many_in_copy(self.copy, keys, timeout, max_age)
        cdef Key name
        cdef Cover cover = Cover(-1, 0)
        cdef View view = self.usable_view(timeout, max_age, &cover)
        cdef tuple wanted
        if view is None or (type(keys) is not list and type(keys) is not tuple):
            return UNDECIDED
        wanted = tuple(keys)            # a private copy
        for key in wanted:
            if not may_read(view, cover, key, &name):
                return UNDECIDED
        found = view_get_many(view, 0, wanted, False)
        return self.counted(found) if max_age is None else found

    def _view_now(self, list keys not None):
        """A view that has the linearizable values of these keys, in every database: a grant's filter knows only names."""
        cdef Key name
        cdef Cover cover = Cover(-1, 0)
        cdef View view = self.fenced_view(None, &cover)
        for key in keys:
            if not may_read(view, cover, key, &name):
                return UNDECIDED
        return UNDECIDED if view is None else self.counted(view)

    def _read_handle(self):
        """The handle for `tenure_fence_from_object`. It always asks if every read takes the general path."""
        if self.fence is not None and self.fence.read_handle is not None:
            return self.fence.read_handle
        if self.copy is not None:
            return ReadHandle(self.copy.source)
        return ReadHandle(ReadSource() if self.cell is None else self.cell.source)

    def _hold_now(self, double max_age):
        """The newest state and its age, if that is below `max_age`."""
        if self.copy is not None:
            return hold_copy(self.copy, max_age)
        cdef View view = self.open_view()
        cdef Cover cover = Cover(-1, 0)
        cdef double age
        if view is None:
            return UNDECIDED
        age = age_s(view.shared)
        if not age < max_age:
            return UNDECIDED
        if self.fenced_view(None, &cover) is view and is_whole(cover):
            age = 0
        state = Snapshot(view)
        # A state that still shows an expired key is at least as old as that expiry.
        age = max(age, at_most_s(view.shared, state.overdue_ms() * 1000000))
        return (state, age) if age < max_age else UNDECIDED

    def exists(self, key, *, timeout=None):
        """Return whether `key` exists. The read sees every acknowledged write.

        Args:
            key: text or bytes.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        return self.left_ms(key, timeout) is not None

    def __contains__(self, key):
        return self.left_ms(key, None) is not None

    def ttl(self, key, *, timeout=None):
        """Return the remaining TTL of `key`.

        Args:
            key: text or bytes.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Seconds; `math.inf` if the key has no TTL; None if the key does not exist.

        Raises:
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        found = self.left_ms(key, timeout)
        if found is None:
            return None
        cdef double left_ms = found
        return FOR_EVER if left_ms < 0 else left_ms / 1000

    def _left_ms_now(self, key, timeout):
        """What is left of a key's TTL in milliseconds, -1 when it has none, None without the key."""
        return self.left_ms_now(key, timeout)

    cdef inline object left_ms(self, key, timeout):
        found = self.left_ms_now(key, timeout)
        return self._left_ms_generally(key, timeout) if found is UNDECIDED else found

    cdef inline object left_ms_now(self, key, timeout):
        if self.copy is not None:
            return left_ms_in_copy(self.copy, key, timeout)
        cdef Key name
        if not reads_key(key, &name):
            return UNDECIDED
        cdef LeaseReads store = self if self.owners is None else self.owner(name)
        cdef Cover cover = Cover(-1, 0)
        cdef View view = store.fenced_view(timeout, &cover)
        if view is None or not covers_key(view.shared, cover, name):
            return UNDECIDED
        return store.counted(view_ttl_ms(view, 0, name, False))
