"""Runs Redis commands without a server and returns the raw replies, for tests that compare them with a real Redis."""

cimport cython
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memset

from tenure._core.blob cimport Blob, blob_release
from tenure._core.compiled cimport clock_monotonic_ns
from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_READ, FLAG_SESSION, FLAG_TRY_READ_FIRST, Call, check_request, execute_atomic_write, execute_read,
    resume_atomic_write,
)
from tenure._store.state.compiled cimport (
    EFFECT_KIND_COUNT, Store, store_apply, store_become_leader, store_digest, store_new, store_on_entry_logged,
    store_release, store_take_entry,
)
from tenure._store.tree.compiled cimport Key, Root, versions_pin, versions_reclaim, versions_unpin

import tenure._redis.commands.compiled  # no-cython-lint: registers the commands


@cython.final
cdef class RedisDriver:
    """A leader that commits every write at once, and a follower that applies the leader's entries."""
    cdef Store* leader
    cdef Store* follower
    cdef readonly uint64_t index        # of the last entry
    cdef readonly int64_t now_ms
    cdef readonly uint64_t pauses       # total over all calls
    cdef readonly int64_t spent_ns      # duration of the last call

    def __cinit__(self, *, uint64_t max_bytes=0):
        self.leader = store_new(max_bytes)
        self.follower = store_new(0)
        if self.leader == NULL or self.follower == NULL:
            raise MemoryError("no memory for two stores")
        store_become_leader(self.leader, 1, 0)
        self.leader.head.max_effect_kind = EFFECT_KIND_COUNT - 1

    def __dealloc__(self):
        store_release(self.leader)
        store_release(self.follower)

    @property
    def max_value_bytes(self) -> int:
        """The size limit for values that later commands create."""
        return self.leader.head.max_value_size

    @max_value_bytes.setter
    def max_value_bytes(self, uint64_t limit):
        self.leader.head.max_value_size = limit

    cdef int commit(self) except -1:
        cdef bint failed
        cdef Blob* entry = store_take_entry(self.leader, &failed)
        if failed:
            raise MemoryError("no memory for an entry")
        if entry == NULL:
            return 0
        self.index += 1
        try:
            if (not store_on_entry_logged(self.leader, self.index)
                    or store_apply(self.leader, self.index, 1, entry.bytes(), entry.size)):
                raise SystemError("the leader could not publish what it evaluated")
            if store_apply(self.follower, self.index, 1, entry.bytes(), entry.size):
                raise SystemError("the follower could not apply what the leader evaluated")
        finally:
            blob_release(entry)
        versions_reclaim(self.leader.versions, 10_000)
        versions_reclaim(self.follower.versions, 10_000)
        if store_digest(self.leader) != store_digest(self.follower):
            raise SystemError("applying did not come to what evaluating did")
        return 0

    cdef bint answer(self, Call* c, bint as_atomic_write, int64_t max_pauses) noexcept nogil:
        """Returns whether the command ran as an atomic write."""
        cdef const Root* root
        cdef int32_t slot
        cdef bint done
        if c.command.flags & (FLAG_READ | FLAG_TRY_READ_FIRST) and not as_atomic_write:
            root = versions_pin(self.leader.versions, &slot)
            done = execute_read(c, self.leader.versions.base, root, self.now_ms)
            versions_unpin(self.leader.versions, slot)
            if done:
                return False
        execute_atomic_write(c, self.leader, self.now_ms)
        while c.resume != NULL:
            self.pauses += 1
            max_pauses -= 1
            resume_atomic_write(c, max_pauses == -1)
        return True

    def call(
            self, *words, uint32_t database=0, int32_t protocol=2, int64_t now_ms=0, bint as_atomic_write=False,
            int64_t max_pauses=-1, uint32_t times=1) -> bytes:
        """Run one request and return its reply.

        Reads use the committed state if possible, unless `as_atomic_write` is set. A paused command is resumed until it
        ends, or aborted after `max_pauses`. Use `times` and `spent_ns` to benchmark a command that changes nothing.
        """
        cdef Call c
        cdef Vec[char] reply
        cdef Key* arguments = <Key*>malloc(len(words) * sizeof(Key) + 1)
        cdef uint32_t i
        cdef int64_t begin_ns
        cdef bint is_atomic_write = False
        cdef bytes word
        if arguments == NULL:
            raise MemoryError("no memory for a request")
        memset(&reply, 0, sizeof(reply))
        memset(&c, 0, sizeof(c))
        self.now_ms = max(self.now_ms, now_ms)
        try:
            for i in range(<uint32_t>len(words)):
                word = words[i]         # kept alive by `words`
                arguments[i].bytes = word
                arguments[i].size = <uint32_t>len(word)
            c.command = check_request(arguments, <uint32_t>len(words), &reply)
            if c.command == NULL:
                return reply.data[:reply.size]
            if c.command.flags & FLAG_SESSION:
                raise ValueError(f"{words[0]!r} concerns a connection: there is none")
            c.arguments = arguments
            c.count = <uint32_t>len(words)
            c.database = database
            c.protocol = protocol
            c.reply = &reply
            c.pausable = True
            begin_ns = clock_monotonic_ns()
            while times:
                times -= 1
                reply.clear()
                is_atomic_write = self.answer(&c, as_atomic_write, max_pauses)
            self.spent_ns = clock_monotonic_ns() - begin_ns
            if is_atomic_write:
                self.commit()
            if c.out_of_memory:
                raise MemoryError("no memory for a reply")
            return reply.data[:reply.size]
        finally:
            free(arguments)
            reply.release()
