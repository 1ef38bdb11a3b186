"""`Lease`: the lease word for Python. Compiled callers use the functions of `lease.pxd` on the word itself.

Any thread may call any method; each uses only atomic operations on the word, and never blocks. The object is a pointer,
set once, to memory that it shares with engines and fences and that lives as long as the last of them.
"""

cimport cython


@cython.final
cdef class Lease:
    """A right to serve reads locally until a given time on the lease clock (`tenure._core.clock.now_ns`).

    Safe to share between threads. A forked child finds every lease closed.
    """

    def __cinit__(self):
        self.word = lease_new()
        if self.word == NULL:
            raise MemoryError("out of memory while creating a lease or registering its fork handlers")

    def __dealloc__(self):
        lease_release(self.word)

    @staticmethod
    cdef Lease wrap(LeaseWord* word):
        cdef Lease lease = Lease.__new__(Lease)
        lease_release(lease.word)
        lease.word = lease_retain(word)
        return lease

    def valid(self) -> bool:
        """Whether the lease is valid now. False if the clock cannot be read."""
        return lease_valid(self.word, clock_now_ns())

    def valid_at(self, int64_t now_ns) -> bool:
        """Whether the lease is valid at `now_ns` on the lease clock. The expiry time is exclusive."""
        return lease_valid(self.word, now_ns)

    def extend(self, int64_t until_ns, uint32_t generation) -> bool:
        """Move the expiry to `until_ns` (nanoseconds, rounded down to 2^20 ns) and return True.

        Changes nothing and returns False when `generation` is no longer current, the lease is closed, or its expiry is
        already at least as late. Read `generation` before asking the quorum to confirm the leadership.
        """
        return lease_extend(self.word, until_ns, generation)

    def invalidate(self) -> None:
        """Withdraw the lease and advance `generation`, so that `extend` fails for any earlier generation."""
        lease_invalidate(self.word)

    def __call__(self) -> None:
        """Call `invalidate`, so that a `Lease` can be passed to any engine as its callback for lost leadership."""
        lease_invalidate(self.word)

    def close(self) -> None:
        """End the lease permanently: every later call finds generation 0 and no expiry. May be called repeatedly."""
        lease_close(self.word)

    @property
    def generation(self) -> int:
        """The current generation, 1 to 2^24 - 1; 0 once closed."""
        return lease_generation(self.word)

    @property
    def expiry_ns(self) -> int:
        """The expiry time on the lease clock, in nanoseconds, or 0 if there is no lease."""
        return lease_expiry_ns(self.word)

    @property
    def remaining_ns(self) -> int:
        """The remaining lease time in nanoseconds, or 0 if the lease is not valid."""
        cdef int64_t now_ns = clock_now_ns()
        cdef int64_t expiry_ns = lease_expiry_ns(self.word)
        return expiry_ns - now_ns if 0 < now_ns < expiry_ns else 0

    def __repr__(self) -> str:
        return f"<Lease generation={self.generation} expiry_ns={self.expiry_ns} remaining_ns={self.remaining_ns}>"


# The first lease of a module registers its fork handlers, and a failure to do so is permanent. So let the import fail instead.
Lease()
