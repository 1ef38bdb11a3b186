"""`AttachedReader`: reads a member's store from another process, without a system call. Thread-safe.

A reader maps the two files that `Exporter.admit` hands out: the store, read-only, and a *slot page*. In that page the
reader tells the member which states it *pins* (for one lookup) and *holds* (for a snapshot), so that they are not freed.
The member honours the page for as long as it is mapped. So a reader has no `close`: it is freed with its last snapshot.
The states that a reader holds stay readable even after the member has died.

Each held state occupies one *cell* of the slot page. The member may *revoke* a pin that lasts too long, but never a hold.

A1 to A13 are the rules in docs/internals/design/0012-attached-processes.md.
"""

import os
import sys
import zlib

cimport cython
from cpython.exc cimport PyErr_CheckSignals, PyErr_SetFromErrno
from libcpp.atomic cimport memory_order_relaxed, memory_order_release, memory_order_seq_cst
from posix.mman cimport munmap

from tenure._core.compiled cimport clock_monotonic_ns, covers_all_keys
from tenure._store.tree.compiled cimport Root, Shared, space_at
from tenure._store.views.mapping cimport HOLD_CELLS, READABLE_BYTES, clock_offset_ns, round_sleep, slot_page_map, store_map
from tenure._store.views.prefix_filter cimport filter_sleep

from tenure.errors import Overloaded

cdef enum:
    # The longest single sleep. A member that dies wakes no waiter, so waiters poll its liveness at this interval
    # (A12 in design 0012).
    SLICE_NS = 100_000_000

# A reader must have the member's memory layout (A10 in design 0012). The handshake compares the versions of tenure, and
# this checksum tells apart builds of one version for different ABIs.
LAYOUT = zlib.crc32(f"{sizeof(SlotPage)} {sizeof(MemberWords)} {sizeof(Shared)} {journal_bytes()} {sizeof(Root)}".encode())


class Incompatible(Exception):
    """This process cannot read the member's memory; the message says why."""


cdef bint sleep_until_applied(AttachedReader reader, uint64_t index, int64_t deadline_ns) except -1:
    """Sleep until the member has applied `index`. Returns False if the deadline passed or the member has stopped."""
    cdef uint32_t round
    cdef int64_t left_ns
    # seq_cst throughout: the member's `wake_sleepers` increments `round` and then loads `sleepers`, and this function
    # increments `sleepers` and then loads `round`. So either the member sees this sleeper, or this thread sees the new
    # round.
    reader.page.sleepers.fetch_add(1, memory_order_seq_cst)
    try:
        while True:
            round = reader.words.round.load(memory_order_seq_cst)
            if <uint64_t>reader.words.applied.load(memory_order_seq_cst) >= index:
                return True
            left_ns = deadline_ns - clock_monotonic_ns()
            if left_ns <= 0 or not is_alive(reader.words):
                return False
            with nogil:
                round_sleep(reader.words, round, min(left_ns, <int64_t>SLICE_NS))
            PyErr_CheckSignals()
            view_check(reader, 0)       # raises if a signal handler has forked and this is the child
    finally:
        if is_from_this_process(reader):
            reader.page.sleepers.fetch_sub(1, memory_order_seq_cst)


cdef void write_hold_cell(AttachedReader reader, uint32_t cell, uint64_t content) noexcept:
    # release: when a hold ends, its reads of the state finish before the member sees that the cell is free
    reader.page.cells[cell].store(content, memory_order_release)
    reader.page.cells_used.store(<uint32_t>reader.cell_users.size, memory_order_release)
    # seq_cst: after beginning a hold, `view_hold` checks whether its pin was revoked. The member loads this counter
    # after it has revoked a pin. So either the reader sees the revocation, or the member sees the hold.
    reader.page.cells_changes.fetch_add(1, memory_order_seq_cst)


cdef int64_t allocate_hold_cell(AttachedReader reader) except -1:
    if reader.free_cells.size:
        reader.free_cells.size -= 1
        return reader.free_cells.data[reader.free_cells.size]
    if reader.cell_users.size == HOLD_CELLS:
        raise Overloaded(
            f"this process has snapshots or transactions of {HOLD_CELLS} different states open: close some", limit="snapshots")
    if not reader.free_cells.reserve(reader.cell_users.size + 1) or not reader.cell_users.push(0):
        raise MemoryError("cannot allocate memory for a snapshot")
    return reader.cell_users.size - 1


@cython.final
cdef class AttachedReader(View):
    """A read-only view of the store of a member that runs in another process on this machine."""

    def __cinit__(self, int store_fd, int slots_fd, int64_t asked_ns):
        """
        Args:
            store_fd, slots_fd: from `Exporter.admit`, for this reader alone. The caller closes them afterwards.
            asked_ns: a reading of the lease clock from before the member was asked for the two files.

        Raises:
            Incompatible: the member runs a different build, or uses a different clock (A10 in design 0012).
            OSError: the files cannot be mapped, for example under a limit on address space.
        """
        if int.from_bytes(os.pread(slots_fd, 8, 0), sys.byteorder) != LAYOUT:
            raise Incompatible("the member runs another build of tenure")
        self.page = slot_page_map(slots_fd)
        if self.page == NULL:
            PyErr_SetFromErrno(OSError)
        # Both processes must have the same clock, so the member's reading must lie between two readings of this
        # process. That test would miss a shift shorter than the handshake, so compare the time namespaces' offsets too.
        if not asked_ns <= self.page.clock_ns <= clock_now_ns() or self.page.clock_offset_ns != clock_offset_ns():
            raise Incompatible("the member runs in a time namespace with another clock")
        self.base = store_map(store_fd, min(<size_t>os.fstat(store_fd).st_size, READABLE_BYTES))
        if self.base == NULL:
            PyErr_SetFromErrno(OSError)
        self.shared = <const Shared*>space_at(self.base, self.page.shared_offset)
        self.words = <const MemberWords*>space_at(self.base, self.page.words_offset)
        self.journal = <Journal*>space_at(self.base, self.page.journal_offset)
        self.slots = &self.page.slots
        self.reads = &self.page.reads
        self.prefix_filter = &self.page.prefix_filter

    def __dealloc__(self):
        if not is_from_this_process(self):  # a forked child lacks these mappings, and may have mapped something else there
            return
        if self.base != NULL:
            munmap(<void*>self.base, READABLE_BYTES)
        if self.page != NULL:
            munmap(self.page, sizeof(SlotPage))
        self.cell_users.release()
        self.free_cells.release()

    cdef int begin_hold(self, HeldRoot* held) except -1:
        with cython.critical_section(self):
            # relaxed: only this process writes cells
            if self.page.cells[self.newest_cell].load(memory_order_relaxed) != held.root.version + 1:
                self.newest_cell = <uint32_t>allocate_hold_cell(self)
                write_hold_cell(self, self.newest_cell, held.root.version + 1)
            held.cell = self.newest_cell
            self.cell_users.data[held.cell] += 1
        return 0

    cdef void end_hold(self, HeldRoot* held) noexcept:
        with cython.critical_section(self):
            self.cell_users.data[held.cell] -= 1
            if self.cell_users.data[held.cell] == 0:
                self.free_cells.push(held.cell)                 # cannot fail: `allocate_hold_cell` reserved the capacity
                # If all cells are now free, reset their count, so that the member has none to scan.
                if self.free_cells.size == self.cell_users.size:
                    self.free_cells.clear()
                    self.cell_users.clear()
                write_hold_cell(self, held.cell, 0)

    cdef bint await_journal(self, uint32_t round, int64_t deadline_ns) noexcept nogil:
        if not is_alive(self.words):
            return False
        filter_sleep(self.prefix_filter, round, min(deadline_ns, clock_monotonic_ns() + <int64_t>SLICE_NS))
        return True

    @cython.annotation_typing(False)    # avoids an unnecessary run-time check of the result against the annotation
    def try_lease_read(self) -> int | None:
        """The applied index if the member is alive and its lease is currently valid, else None. Never blocks."""
        cdef int64_t index = reader_fence(self)
        return None if index < 0 else index

    @cython.annotation_typing(False)    # avoids an unnecessary run-time check of the result against the annotation
    def try_local_read(self) -> int | None:
        """Like `try_lease_read`, but a follower's lease (grant) counts too, if all received entries are applied."""
        cdef Cover cover = reader_cover(self)
        return cover.applied if covers_all_keys(cover) else None

    @property
    def alive(self) -> bool:
        """Whether the member is still running. Always False in a forked child."""
        return is_from_this_process(self) and is_alive(self.words)

    @property
    def applied_index(self) -> int:
        """The index of the last log entry whose changes are visible to this reader."""
        view_check(self, 0)
        # acquire: pairs with `publish_applied` (_host/attached/exporter.pyx), so the applied state is visible
        return self.words.applied.load(memory_order_acquire)

    def wait_applied(self, uint64_t index, double timeout_s) -> bool:
        """Wait until the member has applied `index`. Returns False after the timeout, or if the member stops first."""
        view_check(self, 0)
        return sleep_until_applied(self, index, clock_monotonic_ns() + <int64_t>(min(timeout_s, 1e9) * 1e9))

    def hold(self):
        """Hold the newest committed state until the returned `Snapshot` is freed."""
        return Snapshot(self)
