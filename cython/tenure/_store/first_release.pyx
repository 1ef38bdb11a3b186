"""Keeps the first release's `KeyValueMachine` API working for existing programs.

The first release executed commands in `apply`, checked expiry against a time that the reader passed, and had a timestamp
for each command. The store evaluates requests before they are logged, and keeps the group's time in its state, so these
methods emulate that interface. They use database 0, the only database of the first release.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.compiled cimport MACHINE_END, MACHINE_MALFORMED, MACHINE_NO_MEMORY, MACHINE_OK
from tenure._core.vec cimport Vec

cdef enum:
    COUNTER_BITS = 16           # `last_commit_ts` shifts the time in milliseconds left by this many bits
    FIRST_STORE_CHUNK_BYTES = 1 << 16
    # The highest value of `read`'s argument `basis`. It means that the reader has just run a command through the group,
    # which confirmed what has expired.
    BASIS_COMMAND = 2


cdef class EarlierMachine(NativeMachine):
    """The base of `KeyValueMachine`, with the methods of the first release.

    Any thread may read. `apply`, `lead`, `pend`, dumps and `load` must not be used while an engine runs the machine.
    """

    cdef list held(self, list keys, object now_ms, uint32_t database=0):
        raise NotImplementedError

    cdef tuple ended(self, int64_t after_ms, int64_t until_ms, uint32_t most):
        raise NotImplementedError

    cdef uint64_t ending(self) except? 0:
        raise NotImplementedError

    # ---- reading

    def expiry(self, bytes key not None, *, now_ms: int | None = None) -> int | None:
        """The key's expiry date in milliseconds: 0 if it has none, None if the key does not exist."""
        found = self.held([key], now_ms)[0]
        return None if found is None else found[1]

    def read(self, bytes key not None, int basis, *, wall_ms: int | None = None):
        """Read a key as `get` does, after a fence.

        `basis` says how the caller made the read linearizable: 0 by a lease, 1 by a quorum read, 2 by running a command
        through the group. That command confirmed what has expired, so with 2 the result is never UNDECIDED.
        """
        return self.get(key, is_expiry_confirmed(basis, wall_ms), now_ms=wall_ms)

    def read_many(self, list keys not None, int basis, *, wall_ms: int | None = None):
        """Like `read`, for several keys at one instant. Returns UNDECIDED if any key's expiry is undecided."""
        return self.get_many(keys, is_expiry_confirmed(basis, wall_ms), now_ms=wall_ms)

    def life(self, bytes key not None, bint settled=True, uint32_t database=0):
        """The old name of `ttl_ms`."""
        return self.ttl_ms(key, settled, database)

    def read_life(self, bytes key not None, int basis, *, wall_ms: int | None = None):
        """Like `read`, for the key's remaining TTL in milliseconds: -1 if it has none, None if the key does not exist."""
        if wall_ms is None:
            return self.ttl_ms(key, is_expiry_confirmed(basis, wall_ms))
        expiry_ms = self.expiry(key, now_ms=wall_ms)
        return expiry_ms - wall_ms if expiry_ms else -1 if expiry_ms == 0 else None

    def find_expired(
            self, int64_t now_ms, *, uint32_t limit=100, int64_t cursor=0, uint32_t steps=10_000) -> tuple[int, list[bytes]]:
        """Return the next cursor (0 at the end), and some keys that have expired by `now_ms`.

        The group removes expired keys automatically.
        """
        return self.ended(cursor, now_ms, min(limit, steps))

    @property
    def size(self) -> int:
        """The number of keys, including expired ones that are not removed yet."""
        return self.count()

    @property
    def expiring(self) -> int:
        """The number of keys with a TTL."""
        return self.ending()

    @property
    def last_commit_ts(self) -> int:
        """A timestamp that grows with each change: (the group's time in ms << 16) + the store's version."""
        cdef uint64_t version = self.version        # read first, so that the time is at least as new as the version
        return (<uint64_t>self.time_ms << COUNTER_BITS) + version

    @property
    def ceiling_ts(self) -> int:
        """Always 0. Kept for callers of the first release; reads no longer have an upper bound on timestamps."""
        return 0

    @property
    def failed(self) -> bool:
        """Always False: an entry is never left partly applied.

        A member that runs out of memory stops; see `engine.status().failure`.
        """
        return False

    # ---- direct calls, allowed only while the machine is not in use by a running member

    cdef int check_not_in_use(self) except -1:
        if self.is_taken():
            raise RuntimeError("this call is not allowed while an engine runs this machine")
        return 0

    def apply(self, bytes command not None) -> bytes:
        """Execute a request of a `KeyValue`, and return the encoded answer. Raises ValueError for anything else."""
        self.check_not_in_use()
        return HostDriver(self, lent=True).propose(command) if command else b""

    def lead(self, uint64_t term) -> None:
        """Notify the machine that its member has become the leader."""
        self.check_not_in_use()
        self.machine.evaluation.become_leader(self.machine.self, term, self.index)

    def pend(self, int64_t hint_ms) -> int:
        """Return the Unix time in ms for a command proposed now: `date_ms()`, but at least `hint_ms`."""
        self.check_not_in_use()
        return max(hint_ms, self.date_ms())

    def begin_dump(self) -> None:
        """Open a dump of the current state, for `read_dump`."""
        if self.dumped is not None:
            raise RuntimeError("a dump is already open")
        self.dumped = self.dump()
        self.dump_offset = 0

    def read_dump(self, size_t goal_bytes=FIRST_STORE_CHUNK_BYTES) -> bytes:
        """Return the next chunk of the open dump. An empty chunk marks the end, and closes the dump."""
        if self.dumped is None:
            raise RuntimeError("no dump is open")
        piece = self.dumped[self.dump_offset:self.dump_offset + (goal_bytes or 1)]
        self.dump_offset += len(piece)
        if not piece:
            self.close_dump()
        return piece

    def close_dump(self) -> None:
        """Discard the dump, if one is open."""
        self.dumped = None

    def dump(self) -> bytes:
        """Return a dump of the whole store at this moment."""
        cdef Vec[char] out
        cdef int code = MACHINE_OK
        cdef void* dump
        self.check_not_in_use()
        dump = self.machine.dump_begin(self.machine.self)
        if dump == NULL:
            raise MemoryError("cannot allocate memory for a dump")
        memset(&out, 0, sizeof(out))
        try:
            with nogil:
                while code == MACHINE_OK:
                    code = self.machine.dump_read(dump, &out, FIRST_STORE_CHUNK_BYTES)
            if code != MACHINE_END:
                raise MemoryError("cannot allocate memory for a dump")
            return PyBytes_FromStringAndSize(out.data, out.size)
        finally:
            out.release()
            self.machine.dump_close(dump)

    def load(self, pieces) -> None:
        """Replace the state by a dump, given in chunks.

        An incomplete or corrupt dump raises ValueError and changes nothing.
        """
        cdef void* load
        cdef int code = MACHINE_OK
        self.check_not_in_use()
        load = self.machine.load_begin(self.machine.self)
        if load == NULL:
            raise MemoryError("cannot allocate memory for a store")
        try:
            for piece in pieces:
                code = self.machine.load_feed(load, <bytes?>piece, len(piece))
                if code != MACHINE_OK:
                    break
            if code == MACHINE_OK:
                code = self.machine.load_end(load)
            if code == MACHINE_OK:
                code = self.machine.load_adopt(self.machine.self, load)
            if code == MACHINE_MALFORMED:
                raise ValueError("the dump is incomplete or damaged")
            if code == MACHINE_NO_MEMORY:
                raise MemoryError("cannot allocate memory for a store")
        finally:
            self.machine.load_close(load)


cdef bint is_expiry_confirmed(int basis, object wall_ms) except -1:
    if not 0 <= basis <= BASIS_COMMAND:
        raise ValueError("invalid basis for a read")
    return basis == BASIS_COMMAND or wall_ms is not None
