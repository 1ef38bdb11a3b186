"""`Exporter`: lets other processes on this machine read a member's store. The other side is `_store/views/attached.pyx`.

The exporter is a front end without sockets, so a member that is not shared pays nothing for it. On the loop thread, the
exporter copies the lease and the applied index into the store's memory. It also reports to the store which states the
reading (*attached*) processes still use, and never waits for such a process.

Each process has a shared *slot page*. There it records its *pins*, which keep a state during one short read and can be
revoked, and its *holds*, which keep a state for longer. A1 to A9 are the hazards in
docs/internals/design/0012-attached-processes.md.

The copy of the lease is extended at the end of a pass, so it may lag. The copy is never cleared late: Raft clears it
together with the member's own lease. Raft itself extends and clears the copy of a *grant*, the leader's permission for
a follower to read locally.

A store that has a `Driver` instead of a host exports no lease. The driver's thread calls `begin`, `tend` and `end`.

The *alive word* in shared memory shows whether the member still runs. A *cell* is the word of a slot page that records one
hold.
"""

import os

cimport cython
from cpython.exc cimport PyErr_SetFromErrno
from libc.errno cimport ENOMEM, ESRCH
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free
from libc.string cimport memset
from libcpp.atomic cimport (
    atomic, memory_order_acq_rel, memory_order_acquire, memory_order_relaxed, memory_order_release, memory_order_seq_cst,
)
from posix.fcntl cimport O_CLOEXEC, O_RDONLY, O_RDWR, fcntl, open as posix_open
from posix.mman cimport MADV_DONTFORK, madvise, munmap
from posix.stat cimport fchmod
from posix.unistd cimport ftruncate

from tenure._core.compiled cimport (
    applied_load, clock_monotonic_ns, clock_now_ns, lease_close, lease_expiry_ns, lease_extend, lease_generation,
    lease_invalidate,
)
from tenure._core.posix cimport close, errno
from tenure._core.vec cimport Vec
from tenure._host.compiled cimport FrontCallbacks, FrontEnd, HostContext
from tenure._host.state.compiled cimport Member
from tenure._raft.compiled cimport lease_add_dependent, raft_add_grant_word
from tenure._store.compiled cimport KeyValueMachine
from tenure._store.state.compiled cimport (
    ReadLog, Store, WatchProbe, read_log_add, read_log_drain, read_log_set_databases, remove_watch_probe, store_release,
    store_retain,
)
from tenure._store.tree.compiled cimport (
    NO_VERSION, READERS, REVOKED, SLAB_BYTES, Hold, Key, Root, Slots, Space, Versions, full_memory_fence, hold_end,
    slots_oldest_version, space_allocate, space_allocated_bytes, space_at, space_can_allocate, space_disown, space_offset,
    versions_hold,
)
from tenure._store.views.compiled cimport Journal, View, is_from_this_process, journal_bytes, journal_notify, view_check
from tenure._store.views.mapping cimport (
    HOLD_CELLS, MemberWords, SlotPage, alive_guard, alive_unguard, clock_offset_ns, is_alive, mark_member_dead,
    member_words_init, round_wake, seal_size, slot_file_new, slot_hits, slot_misses, slot_page_map, slots_init,
)
from tenure._store.views.prefix_filter cimport filter_matches, filter_wake
from tenure._store.views.compiled import LAYOUT

from tenure.errors import Closed


cdef extern from "<sys/file.h>" nogil:
    const int F_DUPFD_CLOEXEC, LOCK_EX, LOCK_NB
    int flock(int fd, int operation) noexcept

cdef extern from "tenure/_store/tree/space.hpp" namespace "tenure" nogil:
    void unpoison_block(void* block, size_t bytes) noexcept

cdef enum:
    # A reader that stops in the middle of a read must not keep old states in memory forever (hazard A5). So its pin on
    # an outdated state is revoked after PIN_STALL_TIMEOUT_NS, or once the store has grown by PIN_STALL_MAX_BYTES, whichever
    # comes first.
    PIN_STALL_TIMEOUT_NS = 100_000_000
    PIN_STALL_MAX_BYTES = 32 << 20
    SWEEP_INTERVAL_NS = 100_000_000  # the interval between checks for processes that have exited

cdef struct Attachment:
    Attachment* next
    # The memory file of `page`. The attached process holds a flock on the file, through a separate open file
    # description, so a free lock shows that the process has exited.
    int fd
    SlotPage* page
    # `holds[i]` keeps in memory the version of the store that the process asks for in `page.cells[i]`; null if that
    # cell is free
    Vec[Hold*] holds
    uint64_t cells_changes      # the value of `page.cells_changes` when `holds` was last updated
    # the oldest version of the store that the process had pinned at the last check, if a newer version was committed by
    # then; else NO_VERSION
    uint64_t stalled_version
    int64_t stalled_ns          # when the pin on version `stalled_version` was first seen
    uint64_t stalled_bytes      # the store's memory use at `stalled_ns`
    uint64_t hits               # the part of `page.counts` that the export's totals include
    uint64_t misses

ctypedef Attachment* AttachmentPointer

cdef struct Export:
    atomic[uint32_t] references  # reference count: the Python object and the host
    Store* store
    MemberWords* words
    const Journal* journal
    # A checksum of this build's struct sizes. It is copied to each attached process's `SlotPage`, together with the
    # three offsets below, which locate structs in the store's memory.
    uint64_t layout
    uint32_t shared_offset
    uint32_t words_offset
    uint32_t journal_offset
    # newly admitted processes: any thread pushes onto this list, and the loop thread moves them to `attachments`
    atomic[AttachmentPointer] new_attachments
    atomic[uint64_t] attached_count
    atomic[uint64_t] revoked_count
    atomic[uint64_t] hits        # the lease hits of all processes that were ever attached, as of the last sweep
    atomic[uint64_t] misses
    # Only the loop thread uses the fields below.
    bint is_open
    Member* member               # null if a `Driver` runs the store instead of a host
    Attachment* attachments
    # Whether the kernel will mark `words.alive` (a robust futex) when the loop thread dies, so that readers notice. If
    # not, no lease is exported.
    bint has_alive_guard
    int64_t now_ns               # CLOCK_MONOTONIC at the beginning of this loop iteration; 0 before the first
    int64_t swept_ns
    int64_t announced_index      # the applied index when sleeping readers were last woken
    uint64_t notified_position   # the value of `journal.newest` when processes that watch keys were last notified


# ---------------------------------------------------------------------------------------------------------- attachments

cdef Attachment* attachments(Export* x) noexcept nogil:
    """Move newly admitted processes into the list of attachments, and return its first element.

    The seq_cst load of `new_attachments` pairs with the push in `export_admit`. If the load misses a process, that process can
    pin a state only after the load, and so sees every state that was published before it.
    """
    cdef Attachment* arrived
    cdef Attachment* last
    if x.new_attachments.load(memory_order_seq_cst) != NULL:
        arrived = x.new_attachments.exchange(NULL, memory_order_seq_cst)
        last = arrived
        while last.next != NULL:
            last = last.next
        last.next = x.attachments
        x.attachments = arrived
    return x.attachments


cdef void attachment_free(Attachment* a) noexcept nogil:
    if a.page != NULL:
        munmap(a.page, sizeof(SlotPage))
    if a.fd >= 0:
        close(a.fd)
    a.holds.release()
    free(a)


cdef void gather_read_counts(Export* x, Attachment* a) noexcept nogil:
    """Add the process's new lease hits and misses to the totals, which never decrease."""
    # Without a GIL, two threads that share a counter can set it back.
    cdef uint64_t hits = max(a.hits, slot_hits(&a.page.counts)), misses = slot_misses(&a.page.counts)
    x.hits.fetch_add(hits - a.hits, memory_order_relaxed)  # relaxed: statistics
    x.misses.fetch_add(misses - a.misses, memory_order_relaxed)  # relaxed: statistics
    a.hits, a.misses = hits, misses


cdef void detach(Export* x, Attachment** link) noexcept nogil:
    cdef Attachment* a = link[0]
    link[0] = a.next
    gather_read_counts(x, a)
    attachment_free(a)
    x.attached_count.fetch_sub(1, memory_order_relaxed)  # relaxed: statistics


cdef void revoke_pins(Export* x, Attachment* a) noexcept nogil:
    """Revoke all the pins by which a process's unfinished reads keep outdated versions of the store in memory.

    If only the oldest pin were revoked, each thread of a stopped process could stall the store for another
    PIN_STALL_TIMEOUT_NS.
    """
    cdef uint64_t version
    cdef int i
    for i in range(READERS):
        # relaxed: the compare-exchange below checks the value again
        version = a.page.slots.readers[i].version.load(memory_order_relaxed)
        if version < x.store.versions.committed_version and a.page.slots.readers[i].version.compare_exchange_strong(
                version, REVOKED, memory_order_seq_cst):
            x.revoked_count.fetch_add(1, memory_order_relaxed)  # relaxed: statistics
    full_memory_fence()         # a barrier, so that a reader that sees freed memory also sees its pin revoked


cdef uint64_t oldest_pin(Export* x, Attachment* a) noexcept nogil:
    cdef uint64_t oldest = slots_oldest_version(&a.page.slots), in_use = x.store.space.used_bytes
    if oldest >= x.store.versions.committed_version:
        a.stalled_version = NO_VERSION
    elif oldest != a.stalled_version:
        a.stalled_version, a.stalled_ns, a.stalled_bytes = oldest, x.now_ns, in_use
    elif x.now_ns - a.stalled_ns > PIN_STALL_TIMEOUT_NS or in_use > a.stalled_bytes + PIN_STALL_MAX_BYTES:
        revoke_pins(x, a)
        return slots_oldest_version(&a.page.slots)
    return oldest


cdef void sync_cell_hold(Versions* v, Hold** hold, uint64_t content) noexcept nogil:
    cdef Root root
    if hold[0] != NULL and hold[0].root.version + 1 != content:
        hold_end(v, hold[0])
        hold[0] = NULL
    if hold[0] == NULL and 0 < content <= v.committed_version + 1:
        memset(&root, 0, sizeof(root))
        root.version = content - 1      # the store needs only the version; the process has its own copy of the root
        hold[0] = versions_hold(v, &root)
        if hold[0] == NULL:
            v.failed = True


cdef void sync_holds(Versions* v, Attachment* a) noexcept nogil:
    """Make the store keep each state that the process lists in `page.cells`. A cell is 0, or 1 + a state's version."""
    # seq_cst: pairs with the increment in `write_hold_cell` (attached.pyx). A reader fills a cell while it has the state
    # pinned, and then checks the pin. This thread revokes pins before this load. So either this load sees the
    # increment, and with it the new cell, or the reader sees that its pin was revoked.
    cdef uint64_t changes = a.page.cells_changes.load(memory_order_seq_cst)
    cdef size_t i, used
    if changes == a.cells_changes:
        return
    a.cells_changes = changes
    used = min(a.page.cells_used.load(memory_order_acquire), HOLD_CELLS)
    while a.holds.size < used:
        if not a.holds.push(NULL):
            v.failed = True
            return
    for i in range(a.holds.size):
        sync_cell_hold(v, &a.holds.data[i], a.page.cells[i].load(memory_order_acquire) if i < used else 0)
    a.holds.size = used


cdef void publish_applied(Export* x, int64_t index) noexcept nogil:
    if index > x.words.applied.load(memory_order_relaxed):      # relaxed: only this thread stores the index
        # release: a reader that loads this index also sees the effects of its entry
        x.words.applied.store(index, memory_order_release)


cdef uint64_t scan_attachment_pins(void* self) noexcept nogil:
    cdef Export* x = <Export*>self
    cdef Versions* v = x.store.versions
    cdef Attachment* a = attachments(x)
    cdef uint64_t oldest = NO_VERSION
    # Export the applied index now, before clients get the answers to their writes. `export_flush` exports it too, but
    # only after those answers, which is too late.
    # relaxed: only this thread stores `published`.
    publish_applied(x, (<const Root*>space_at(v.base, v.shared.published.load(memory_order_relaxed))).index)
    while a != NULL:
        oldest = min(oldest, oldest_pin(x, a))
        # Check the holds (long-lived references to a state) after the pins (which last for one read). A reader takes a
        # hold before it ends its pin, so in this order at least one of the two is seen.
        sync_holds(v, a)
        a = a.next
    return oldest


cdef void gather_max_age_readers(void* self) noexcept nogil:
    """Copy `has_max_age_reader` from the attached processes, which cannot write to the store's memory, to the member."""
    cdef Export* x = <Export*>self
    cdef Slots* own = &x.store.versions.shared.slots
    cdef Attachment* a = attachments(x)
    # relaxed throughout: the flag orders no other memory
    while a != NULL and not own.has_max_age_reader.load(memory_order_relaxed):
        if a.page.slots.has_max_age_reader.load(memory_order_relaxed):
            own.has_max_age_reader.store(True, memory_order_relaxed)
        a = a.next


cdef bint is_watched_by_attachment(void* self, Key key) noexcept nogil:
    cdef Attachment* a = attachments(<Export*>self)
    while a != NULL and not filter_matches(&a.page.prefix_filter, key.bytes, key.size):
        a = a.next
    return a != NULL


cdef uint64_t scan_pins_after_close(void* self) noexcept nogil:
    return 0


# -------------------------------------------------------------------------------------------------------- the loop's calls

cdef void wake_sleepers(Export* x) noexcept nogil:
    cdef Attachment* a
    # seq_cst: pairs with `sleep_until_applied` (attached.pyx). Either the reader sees this increment of the futex word
    # `round`, or the load of `sleepers` below sees the reader.
    x.words.round.fetch_add(1, memory_order_seq_cst)
    a = attachments(x)
    while a != NULL and a.page.sleepers.load(memory_order_seq_cst) == 0:
        a = a.next
    if a != NULL:
        round_wake(x.words)


cdef void notify_watchers(Export* x) noexcept nogil:
    """Check the journal for keys changed since the last call, and wake only the processes that watch those keys."""
    cdef uint64_t newest = x.journal.newest.load(memory_order_relaxed)      # relaxed: only this thread stores `newest`
    cdef Attachment* a = attachments(x) if newest != x.notified_position else NULL
    while a != NULL:
        journal_notify(x.journal, x.notified_position, &a.page.prefix_filter)
        a = a.next
    x.notified_position = newest


cdef void announce_shutdown(Export* x) noexcept nogil:
    """Notify attached processes that the member has ended.

    No reader may trust this lease once a successor accepts writes (hazard A1). So the lease is closed first, then the
    member is marked as ended, and only then does the host release the directory's lock.
    """
    cdef Attachment* a
    if is_alive(x.words):
        lease_close(&x.words.lease)
        lease_close(&x.words.grant)
        mark_member_dead(x.words)
        wake_sleepers(x)
        a = attachments(x)
        while a != NULL:
            filter_wake(&a.page.prefix_filter)
            a = a.next


cdef void export_begin(Export* x) noexcept nogil:
    x.is_open = True
    x.store.versions.exporter = x
    x.store.versions.scan_external_pins = scan_attachment_pins
    x.store.versions.gather_max_age_readers = gather_max_age_readers


cdef void export_serve(void* self, int64_t monotonic_ns) noexcept nogil:
    cdef Export* x = <Export*>self
    if x.now_ns == 0:
        x.has_alive_guard = alive_guard(x.words)
        if x.has_alive_guard:
            raft_add_grant_word(x.member.raft, &x.words.grant)
    x.now_ns = monotonic_ns


cdef bint export_flush(void* self) noexcept nogil:
    cdef Export* x = <Export*>self
    cdef int64_t applied = applied_load(x.member.applied), until_ns = lease_expiry_ns(x.member.lease)
    if applied != x.announced_index:
        x.announced_index = applied
        publish_applied(x, applied)
        wake_sleepers(x)
    notify_watchers(x)
    if x.member.stopped:
        announce_shutdown(x)
    # The exported copy must not outlast the member's lease. Raft clears both together, but Python code may invalidate
    # the member's lease directly, which leaves the copy valid.
    elif until_ns < lease_expiry_ns(&x.words.lease):
        lease_invalidate(&x.words.lease)
    elif x.has_alive_guard:
        lease_extend(&x.words.lease, until_ns, lease_generation(&x.words.lease))
    return False


cdef void add_to_read_log(void* log, uint32_t hash, uint32_t count) noexcept nogil:
    read_log_add(<ReadLog*>log, hash, count)


cdef void gather_reads(Export* x) noexcept nogil:
    """Add the reads of attached processes to the member's read log, so that eviction counts them."""
    cdef Attachment* a = attachments(x)
    while a != NULL:
        read_log_set_databases(&a.page.reads, x.store.eviction.databases)
        if x.store.eviction.databases:
            read_log_drain(&a.page.reads, add_to_read_log, x.store.read_log)
        a = a.next


cdef void export_tick(void* self, int64_t monotonic_ns) noexcept nogil:
    """Collect the reads of attached processes, and detach the processes that have exited.

    A dead reader must not keep old states in memory (hazard A4). The flock on its slot page reveals the exit: the lock
    is free once no reader has that page mapped, however the process ended.
    """
    cdef Export* x = <Export*>self
    cdef Attachment** link = &x.attachments
    cdef size_t i
    gather_reads(x)
    if monotonic_ns - x.swept_ns < SWEEP_INTERVAL_NS:
        return
    x.swept_ns = monotonic_ns
    attachments(x)
    while link[0] != NULL:
        if flock(link[0].fd, LOCK_EX | LOCK_NB) != 0:
            # The process still holds its lock, so it is alive. Update which states the store keeps for it:
            # `scan_attachment_pins` does that too, but an idle store never calls it.
            sync_holds(x.store.versions, link[0])
            gather_read_counts(x, link[0])
            link = &link[0].next
            continue
        for i in range(link[0].holds.size):
            sync_cell_hold(x.store.versions, &link[0].holds.data[i], 0)
        gather_max_age_readers(x)       # the process that replaces this one is likely to read in the same way
        detach(x, link)


cdef void export_end(void* self) noexcept nogil:
    announce_shutdown(<Export*>self)
    alive_unguard((<Export*>self).words)


cdef void export_close(void* self) noexcept nogil:
    """End the export. The store frees nothing more, because attached processes may still be reading (hazard A8)."""
    cdef Export* x = <Export*>self
    announce_shutdown(x)
    remove_watch_probe(&x.store.head, x)
    if x.is_open:
        x.store.versions.scan_external_pins = scan_pins_after_close
        x.store.versions.gather_max_age_readers = NULL
        # Clear AddressSanitizer's marks on the store's memory now, because a forked child inherits the marks and may
        # map another store at these addresses. `export_after_fork` clears them in a child, but is not called in a child
        # that is forked after this close.
        unpoison_block(x.store.space.base, <size_t>x.store.space.region.slabs_high_water * SLAB_BYTES)
    while attachments(x) != NULL:
        detach(x, &x.attachments)


cdef void export_release(void* self) noexcept nogil:
    cdef Export* x = <Export*>self
    if x.references.fetch_sub(1, memory_order_acq_rel) == 1:       # acq_rel: all uses of `x` happen before the free
        export_close(x)
        store_release(x.store)
        free(x)


cdef void export_after_fork(void* self) noexcept nogil:
    space_disown((<Export*>self).store.space)


# ------------------------------------------------------------------------------------------------------------ any thread

cdef int reopen_memory_file(int fd, int flags, int* other) noexcept nogil:
    """Open a new file description of the memory file `fd`, into `other`. Returns 0 or an errno.

    Afterwards the file's size is sealed, and only root can open the file again. So a reader can neither resize the
    file nor reopen it with more access than `flags` gives (hazard A9).
    """
    cdef char path[32]
    snprintf(path, sizeof(path), b"/proc/self/fd/%d", fd)
    other[0] = posix_open(path, flags | O_CLOEXEC)
    return errno if other[0] < 0 or fchmod(fd, 0) != 0 or seal_size(fd) != 0 else 0


cdef int open_page(const Export* x, Attachment* a) noexcept nogil:
    a.stalled_version = NO_VERSION
    a.fd = slot_file_new()
    if a.fd < 0 or ftruncate(a.fd, sizeof(SlotPage)) != 0:
        return errno
    a.page = slot_page_map(a.fd)
    if a.page == NULL:
        return errno
    slots_init(&a.page.slots)
    # Tell the process for which databases it must record reads, for eviction. The load is relaxed, because
    # `gather_reads` corrects a stale value at the next tick.
    read_log_set_databases(&a.page.reads, x.store.read_log.databases.load(memory_order_relaxed))
    a.page.layout = x.layout
    a.page.clock_ns = clock_now_ns()
    a.page.clock_offset_ns = clock_offset_ns()
    a.page.shared_offset, a.page.words_offset, a.page.journal_offset = x.shared_offset, x.words_offset, x.journal_offset
    return 0


cdef int open_files(const Export* x, Attachment* a, ReaderDescriptors* descriptors) noexcept nogil:
    cdef int failure = open_page(x, a) or reopen_memory_file(a.fd, O_RDWR, &descriptors.slots_fd)
    if failure != 0:
        return failure
    if flock(descriptors.slots_fd, LOCK_EX | LOCK_NB) != 0:
        return errno
    descriptors.store_fd = fcntl(x.store.space.region.fd, F_DUPFD_CLOEXEC, 0)
    return errno if descriptors.store_fd < 0 else 0


cdef int export_admit(void* export, ReaderDescriptors* descriptors) noexcept nogil:
    """Admits one reading process, and fills in its two descriptors, which the caller must close. Any thread may call
    this. Returns 0 or an errno; ESRCH means that the member is not running.
    """
    cdef Export* x = <Export*>export
    cdef Attachment* a
    cdef int failure
    if not x.is_open or not is_alive(x.words):
        return ESRCH
    a = <Attachment*>calloc(1, sizeof(Attachment))
    if a == NULL:
        return ENOMEM
    descriptors.slots_fd = -1
    failure = open_files(x, a, descriptors)
    if failure != 0:
        if descriptors.slots_fd >= 0:
            close(descriptors.slots_fd)
        attachment_free(a)
        return failure
    x.attached_count.fetch_add(1, memory_order_relaxed)  # relaxed: statistics
    # seq_cst: pairs with the load in `attachments`. If that load misses this push, the process can pin a state only
    # after the load, and so sees every state that was published before it.
    while not x.new_attachments.compare_exchange_weak(a.next, a, memory_order_seq_cst):
        pass
    return 0


# --------------------------------------------------------------------------------------------------------------- Python

cdef void* exporter_state(object exporter) except NULL:
    """Return the exporter's C state, which is valid as long as the `Exporter` lives."""
    return (<Exporter?>exporter).x


cdef int make_store_fd_read_only(Space* space) except -1:
    """Make the store's descriptor read-only, so that only this process's mapping can write the store."""
    cdef int read_only, failure
    if space.region.fd < 0:
        raise OSError("cannot share the store with other processes: memfd_create failed")
    failure = reopen_memory_file(space.region.fd, O_RDONLY, &read_only)
    if failure != 0:
        if read_only >= 0:
            close(read_only)
        raise OSError(failure, os.strerror(failure))
    close(space.region.fd)
    space.region.fd = read_only
    # a forked child must not inherit the mapping, through which it could change the store or the lease (hazard A2)
    if madvise(space.base, <size_t>space.region.slabs_count * SLAB_BYTES, MADV_DONTFORK) != 0:
        PyErr_SetFromErrno(OSError)
    return 0


@cython.final
@cython.no_gc_clear             # `__dealloc__` needs `view`
cdef class Exporter(FrontEnd):
    """Shares the memory of `machine`. Create the exporter first, then give both to the same host.

    Raises:
        OSError: this system cannot share memory. The machine can still be used.
    """
    cdef Export* x
    cdef View view

    def __cinit__(self, KeyValueMachine machine not None):
        cdef Space* space = machine.store.space
        cdef uint64_t size = sizeof(MemberWords) + journal_bytes()
        cdef MemberWords* words
        view_check(machine.view, 0)
        if machine.is_taken():
            raise ValueError("a machine must be exported before it is passed to a host")
        make_store_fd_read_only(space)
        if not space_can_allocate(space, size):
            raise MemoryError("cannot allocate memory to share the store")
        words = member_words_init(space_allocate(space, size))
        # `words` and the journal are not user data, so they do not count towards the store's memory limit
        space.used_bytes -= space_allocated_bytes(size)
        space.resident_bytes -= space_allocated_bytes(size)
        machine.open(store_retain(machine.store), words + 1)
        self.view = machine.view
        self.x = <Export*>calloc(1, sizeof(Export))
        if self.x == NULL:
            raise MemoryError("cannot allocate memory to share the store")
        self.x.references.store(1, memory_order_relaxed)           # relaxed: no other thread has `x` yet
        self.x.store = store_retain(machine.store)
        self.x.words = words
        self.x.journal = self.view.journal
        self.x.layout = LAYOUT
        self.x.shared_offset = space_offset(self.view.base, self.view.shared)
        self.x.words_offset = space_offset(self.view.base, words)
        self.x.journal_offset = space_offset(self.view.base, self.view.journal)
        if not machine.store.head.watch_probes.push(WatchProbe(self.x, is_watched_by_attachment)):
            raise MemoryError("cannot allocate memory to share the store")

    def __dealloc__(self):
        if self.x != NULL and is_from_this_process(self.view):
            export_release(self.x)

    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1:
        cdef Export* x = self.x
        if context.member.machine.self != <void*>x.store or x.is_open:
            raise ValueError("an exporter must be opened only once, by its machine's host")
        if not lease_add_dependent(context.member.raft, &x.words.lease):
            raise MemoryError("cannot allocate memory to share the lease")
        x.member = context.member
        export_begin(x)
        x.references.fetch_add(1, memory_order_relaxed)            # relaxed: this object already holds a reference
        FrontEnd.open(self, context, calls)
        calls.self = x
        calls.serve = export_serve
        calls.flush = export_flush
        calls.tick = export_tick
        calls.end = export_end
        calls.close = export_close
        calls.free = export_release
        calls.after_fork = export_after_fork
        return 0

    def begin(self) -> None:
        """Start exporting a machine that a `Driver` runs instead of a host."""
        export_begin(self.x)

    def tend(self, int64_t index) -> None:
        """Publish that the driver has applied `index`. Wakes waiting readers, and detaches exited processes."""
        self.x.now_ns = clock_monotonic_ns()
        if index != self.x.announced_index:
            self.x.announced_index = index
            publish_applied(self.x, index)
            wake_sleepers(self.x)
        notify_watchers(self.x)
        export_tick(self.x, self.x.now_ns)

    def end(self) -> None:
        """End the export, after the driver has stopped."""
        export_close(self.x)

    def admit(self) -> tuple:
        """Return the two descriptors that one `Reader` needs: of the store's memory, and of a new `SlotPage`.

        Any thread may call this. The caller sends the descriptors to the reader's process, and then closes them.

        Raises:
            Closed: the member is not running.
            OSError: there are no descriptors left.
        """
        cdef ReaderDescriptors descriptors
        cdef int failure
        view_check(self.view, 0)
        failure = export_admit(self.x, &descriptors)
        if failure == ESRCH:
            raise Closed("the member is not running")
        if failure != 0:
            raise OSError(failure, os.strerror(failure))
        return descriptors.store_fd, descriptors.slots_fd

    def read_counts(self) -> tuple:
        """Return the lease hits and misses of all readers, including those that have exited, as of the last periodic check."""
        return self.x.hits.load(memory_order_relaxed), self.x.misses.load(memory_order_relaxed)  # relaxed: statistics

    @property
    def attached(self) -> int:
        """The number of attached readers. A reader that has exited counts until the next periodic check."""
        return self.x.attached_count.load(memory_order_relaxed)  # relaxed: statistics

    @property
    def revoked(self) -> int:
        """How many pins were revoked so far, because a reader kept an outdated state for too long."""
        return self.x.revoked_count.load(memory_order_relaxed)  # relaxed: statistics
