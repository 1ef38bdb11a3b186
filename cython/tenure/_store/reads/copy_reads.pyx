"""`CopyCell`: lets `LeaseReads` and the C interface read a copy that follows an external log. Thread-safe.

A read with `max_age` needs a copy that is recent enough. A plain read needs a lease on a prefix of its key: a guarantee
that no such key is written for a while. Both kinds of read check first and only then pin a state, so a thread may safely be
paused between any two steps.

Changes are not pushed to a copy: its process polls the log. Each read records its `max_age` or its prefix in `ReadDemand`,
which determines how often the process polls.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport UINT32_MAX, int64_t, uint32_t

from tenure._core.compiled cimport ReadTarget
from tenure._store.tree.compiled cimport space_at
from tenure._store.views.compiled cimport is_from_this_process, key_from_bytes
from tenure._core.compiled import AppliedIndex, Fence, Lease


PREFIXES = <int>MAX_PREFIXES


@cython.final
cdef class CopyUse:
    """Records which `max_age` values and key prefixes reads have used.

    That record decides how often the process polls the log, and which prefixes it asks to lease.
    No prefix in `prefixes` may start with another.
    """

    def __cinit__(self, tuple prefixes not None):
        cdef int i
        if len(prefixes) > MAX_PREFIXES:
            raise ValueError(f"at most {MAX_PREFIXES} prefixes are allowed")
        self.prefixes = prefixes
        self.demand.count = <int>len(prefixes)
        for i in range(self.demand.count):
            key_from_bytes(<bytes?>prefixes[i], &self.demand.prefixes[i])
        self.take()

    def look(self) -> tuple:
        """Return the smallest `max_age` requested and a bitmask of the prefixes read, since the last `take`."""
        return self.demand.max_age_s.load(), self.demand.read_prefix_mask.load()

    def take(self) -> tuple:
        """Like `look`, but also reset the recorded values."""
        return self.demand.max_age_s.exchange(INFINITY), self.demand.read_prefix_mask.exchange(0)

    def accept(self, double max_age_s) -> None:
        """Record that a read asked for this `max_age`, so that the process polls the log often enough."""
        if max_age_s < self.demand.max_age_s.load():
            self.demand.max_age_s.store(max_age_s)


@cython.final
cdef class CopyReader:
    """A view of one copy of the store, together with the record of how far that copy may be behind the log."""

    def __cinit__(self, View view not None, uint32_t freshness_offset, CopyUse owner not None):
        self.view, self.owner, self.demand = view, owner, &owner.demand
        self.freshness = <const Freshness*>space_at(view.base, freshness_offset)


cdef int64_t get_from_copy(
        const ReadTarget* target, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
) noexcept nogil:
    cdef Key name = Key(key, <uint32_t>key_size) if key_size else Key("", 0)    # `key` may be null if it is empty
    if key_size > UINT32_MAX or max_age_ns < 0:
        return TENURE_ASK
    if not can_copy_answer((<CopyReader>target.view).freshness, (<CopyReader>target.view).demand, name, max_age_ns * 1e-9):
        return TENURE_ASK
    return read_newest_value(<void*>(<CopyReader>target.view).view, name, buffer, capacity)


@cython.final
cdef class CopyCell:
    """Points to the copy that this process reads.

    The copy is replaced after a fork, and when another process takes over the work of following the log.
    """

    def __cinit__(self, tuple prefixes not None):
        self.use = CopyUse(prefixes)
        # `ReadSource` needs a `Fence` (the check before a linearizable read), so give it one whose lease is never
        # valid. A valid lease would allow reads of all keys, but a copy has leases only on key prefixes.
        self.source = ReadSource(Fence(Lease(), AppliedIndex()))

    @property
    def reader(self):
        """The copy's view, or None. Before assigning a view, set `freshness_offset` to that of the view's `Driver`."""
        cdef CopyReader reader = current_reader(self)
        return None if reader is None else reader.view

    @reader.setter
    def reader(self, View view):
        cdef CopyReader reader = (
            None if view is None or not is_from_this_process(view) else CopyReader(view, self.freshness_offset, self.use))
        cdef ReadTarget target = self.source.own_target()
        target.get = get_from_copy
        target.view = <void*>reader
        with cython.critical_section(self):
            self.source.set_target(<ReadTarget*>NULL if reader is None else &target, reader)
            self.current, reader = reader, self.current     # the former reader is freed outside the lock

    @property
    def age_s(self) -> float:
        """Return the copy's maximum lag in seconds."""
        cdef CopyReader reader = current_reader(self)
        return INFINITY if reader is None or not is_from_this_process(reader.view) else copy_age_s(reader.freshness)

    def has_lease(self, int number) -> bool:
        """Whether the key prefix at index `number` has a valid lease. The call is not recorded as a read of it."""
        cdef CopyReader reader = current_reader(self)
        if reader is None or not is_from_this_process(reader.view) or not 0 <= number < MAX_PREFIXES:
            return False
        return is_leased(reader.freshness, number)

    def covers(self, bytes prefix not None) -> bool:
        """Whether a valid lease covers all keys that begin with `prefix`.

        If so, a state that the caller pins after this call has the linearizable values of those keys.
        """
        cdef CopyReader reader = current_reader(self)
        cdef Key key
        key_from_bytes(prefix, &key)
        return (
            reader is not None and is_from_this_process(reader.view)
            and can_copy_answer(reader.freshness, reader.demand, key, 0))
