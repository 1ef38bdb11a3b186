"""Spaces a store's snapshots by its size, so that a write costs the same in a large store as in a small one.

A snapshot writes the whole store. So it is postponed until the log since the last one has reached the *spacing*, an eighth of
the store's current size. Each byte of log then pays for about eight bytes of snapshot.

That applies only to the built-in store with the default `snapshot_every`, because the commands of other state machines can
take any time to replay. The store's own changes can be slow to replay for their size too: SETBIT copies stored data, and a
batch of small writes changes a tree for every few bytes. The store counts that work in copied bytes, and too many end the
wait. So does a lack of disk space or memory (headroom.pyx).

See docs/internals/design/0002-host.md for the reasons behind the numbers.
"""

from libc.stdint cimport uint64_t

from tenure._host.state.compiled cimport ENTRY_MEMORY_OVERHEAD_BYTES, Member

cdef enum:
    STORE_BYTES_PER_LOG_BYTE = 8    # a lower number saves disk writes, but costs memory and restart time
    DEFAULT_EVERY = 10_000          # compared by value: a shared member's settings do not record which ones the user has set
    ENTRY_LOG_OVERHEAD_BYTES = 128  # what an entry takes on disk besides its command, if it is written in a batch of its own
    # Copying a byte takes about a sixth as long as loading one from a snapshot. So this limit keeps the copies that a
    # restart must repeat to about a third of the time that it spends on loading.
    MAX_COPIED_BYTES_PER_STORE_BYTE = 2


cdef uint64_t spacing_store_bytes(const Member* m) noexcept nogil:
    return 0 if m.machine.evaluation == NULL else m.machine.evaluation.state_bytes(m.machine.self)


cdef uint64_t spacing_copied_bytes(const Member* m) noexcept nogil:
    return 0 if m.machine.evaluation == NULL else m.machine.evaluation.copied_bytes(m.machine.self)


cdef uint64_t spacing_bytes(const Member* m, uint64_t store_bytes) noexcept nogil:
    cdef uint64_t spacing = store_bytes // STORE_BYTES_PER_LOG_BYTE
    # a store is small if even the shortest entries reach its spacing before a snapshot is due
    return spacing if m.snapshots.every == DEFAULT_EVERY and spacing > DEFAULT_EVERY * ENTRY_LOG_OVERHEAD_BYTES else 0


cdef uint64_t spacing_log_bytes(const Member* m) noexcept nogil:
    # not `applied_bytes`, which a failed snapshot resets too
    cdef uint64_t bytes = m.snapshots.total_bytes - m.snapshots.bytes_at_latest
    cdef uint64_t entries = m.raft.log.applied - min(m.raft.log.applied, m.snapshots.latest.index)
    return bytes - min(bytes, entries * (<uint64_t>ENTRY_MEMORY_OVERHEAD_BYTES - <uint64_t>ENTRY_LOG_OVERHEAD_BYTES))


cdef bint spacing_postpones_snapshot(Member* m, bint has_headroom) noexcept nogil:
    """Whether a snapshot that is due by the log's length should wait for more log."""
    cdef uint64_t store_bytes = spacing_store_bytes(m)
    if spacing_log_bytes(m) >= spacing_bytes(m, store_bytes):
        return False
    if spacing_copied_bytes(m) - m.snapshots.copied_at_latest >= store_bytes * MAX_COPIED_BYTES_PER_STORE_BYTE:
        return False
    m.snapshots.wants_headroom = True
    return has_headroom
