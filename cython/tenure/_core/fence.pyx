"""`Fence`: the check before a local read, for Python.

`fence.pxd` has the check itself. Any thread may call these wrappers. They keep the GIL on purpose, because the check costs
less than releasing it.
"""

cimport cython
from libcpp.atomic cimport memory_order_relaxed


@cython.final
cdef class Fence:
    """The lease, the grant and the applied index of one member, checked together."""

    def __cinit__(self, Lease lease not None, AppliedIndex applied not None, Lease grant=None):
        self.handle = fence_new(lease.word, lease.word if grant is None else grant.word, applied.applied)
        if self.handle == NULL:
            raise MemoryError("out of memory while creating a fence")
        self.lease = lease.word
        self.grant = self.handle.grant
        self.applied = applied.applied

    def __dealloc__(self):
        fence_release(self.handle)

    @staticmethod
    cdef Fence wrap(LeaseWord* lease, LeaseWord* grant, AppliedWord* applied):
        return Fence(Lease.wrap(lease), AppliedIndex.wrap(applied), Lease.wrap(grant))

    @cython.annotation_typing(False)                      # avoids a run-time check of the result's type
    def try_lease_read(self) -> int | None:
        """Return the applied index if the lease is valid now, or None otherwise. Never blocks.

        What the calling thread reads afterwards is linearizable if it is at least as new as that index. The result holds
        only for the read that made this check; a read that begins later must check again.
        """
        cdef int64_t index = fence(self.lease, self.applied)
        if index < 0:
            return None
        count_hit(&self.counts)
        return index

    @cython.annotation_typing(False)                      # avoids a run-time check of the result's type
    def probe(self) -> int | None:
        """Like `try_lease_read`, but not counted in the metrics: for probing the lease."""
        cdef int64_t index = fence(self.lease, self.applied)
        return None if index < 0 else index

    @cython.annotation_typing(False)                      # avoids a run-time check of the result's type
    def try_local_read(self) -> int | None:
        """Like `try_lease_read`, but also accepts a grant (a follower's lease) if all received entries are applied."""
        cdef Cover cover = local_cover(self.lease, self.grant, self.applied)
        if not covers_all_keys(cover):
            return None
        count_hit(&self.counts)
        return cover.applied

    def note_miss(self) -> None:
        """Count a read that asks a quorum. Failed lease checks are not counted, since one read may make several checks."""
        count_miss(&self.counts)

    def read_counts(self) -> tuple:
        """Return (hits, misses): how many reads a lease or a grant has covered, and how many have asked a quorum."""
        return hits_of(&self.counts), misses_of(&self.counts)


@cython.final
cdef class FencedRead:
    """Provides `lease_read` as one compiled call: checks the lease or grant, and calls `fall_back` if that fails."""

    def __cinit__(self, Fence fence not None, fall_back not None):
        """
        Args:
            fall_back: called with `timeout=` when this member cannot answer alone; its result is returned.
        """
        self.fence = fence
        self.fall_back = fall_back

    @cython.annotation_typing(False)                      # avoids a run-time check of the result's type
    def lease_read(self, timeout=None) -> int:
        """Prepare a linearizable read of the state machine, and return the applied index.

        Under a lease or a grant no message is sent. Otherwise the call asks a quorum. Afterwards the member's state machine
        is recent enough for one read; a read that begins later must call this again.

        Args:
            timeout: seconds to wait for the quorum, or None for the engine's default.

        Raises:
            Timeout: no quorum confirmed in time.
        """
        cdef Cover cover = local_cover(self.fence.lease, self.fence.grant, self.fence.applied)
        if not covers_all_keys(cover):
            return self.fall_back(timeout=timeout)
        count_hit(&self.fence.counts)
        return cover.applied


@cython.final
cdef class ClosableFence:
    """Wraps a member's `Fence` (the lease check before a local read) for one user, such as a `Coordinator`.

    After `close`, checks through this wrapper fail. The member and its other users are not affected.
    """

    def __cinit__(self, Fence fence not None, read_handle=None):
        self.fence = fence
        self.read_handle = read_handle
        self.closed.store(False, memory_order_relaxed)        # relaxed: not shared yet

    def close(self):
        """Close the fence permanently. May be called repeatedly."""
        # relaxed: the flag guards no data, and a read that begins after `close` has returned is already ordered after it
        self.closed.store(True, memory_order_relaxed)
        if self.read_handle is not None:
            self.read_handle.close()
