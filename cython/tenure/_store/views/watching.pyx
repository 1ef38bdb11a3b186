"""Watches keys for Python: reports every change of a string once, in order.

A cursor is (version, number): an atomic write and one of its changes. A watcher that resumes after a cursor, on any
member, misses nothing and sees nothing twice. Most changes are in the journal with their value. For the others (an
append, a rename, a new TTL), the value comes from the value log, or else from the newest state. If neither has it, the
watcher fails as if the change had left the journal.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset
from libcpp.atomic cimport memory_order_acquire, memory_order_seq_cst

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._store.state.compiled cimport (
    ALL_DATABASES, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_DROP, EFFECT_EXPIRY, EFFECT_FLUSH, EFFECT_MOVE, EFFECT_SPLICE,
    EFFECT_STRING, EFFECT_SWAP, NOTE_ABSENT, NOTE_COLLECTION, Change, ValueNote, decode_change, note_is_start_of,
    value_log_find, value_log_read,
)
from tenure._store.tree.compiled cimport Key, Reader, key_compare
from tenure._store.views.prefix_filter cimport filter_matches, filter_update, filter_wake

cdef enum:
    # `Watcher.take` stops once it has found this many bytes through notes, since a small append can stand for a large value.
    MAX_NOTED_BYTES = 4 << 20


cdef bint has_seen_up_to(const Watch* w, uint64_t before) noexcept nogil:
    """Whether the watcher has seen everything up to version `before`, and so needs only the records after that version."""
    return before < w.version or (before == w.version and w.changes_seen == ALL_CHANGES)


cdef bint find_position(Watch* w) noexcept nogil:
    """Move to the first record with an unseen change, or to the end.

    Returns False if the journal does not reach back far enough.
    """
    cdef const Journal* j = w.journal
    cdef JournalCode code
    cdef uint64_t before
    while not w.has_position:
        # acquire: the record at `oldest` is then either readable, or `journal_read` reports it as gone
        w.position = journal_skip(j, j.oldest.load(memory_order_acquire), w.version)
        # acquire: pairs with `add_record`, whose records are then visible
        before = j.recorded.load(memory_order_acquire)
        code = journal_read(j, w.position, True, &w.record)
        if code == JOURNAL_OK:
            before = w.record.version_before
        if code != JOURNAL_UNAVAILABLE and not has_seen_up_to(w, before):
            return False
        while code == JOURNAL_OK and has_seen_up_to(w, w.record.version_after):
            w.position = w.record.next
            code = journal_read(j, w.position, True, &w.record)
        w.has_position = code != JOURNAL_UNAVAILABLE
    return True


cdef inline bint is_unseen_change(const Watch* w, const KeyChange* one) noexcept nogil:
    return one.version > w.version or (one.version == w.version and one.number > w.changes_seen)


cdef bint collect_change(Watch* w, KeyChange* one, uint32_t kind, uint32_t database, Key key) noexcept nogil:
    """Add a change to `found` if it is unseen and in the watched range. Returns False if out of memory."""
    cdef bint fits = True
    if database != 0:
        return True
    if is_unseen_change(w, one) and key_compare(key, w.first) >= 0 and (w.end.bytes == NULL or key_compare(key, w.end) < 0):
        one.kind = kind
        one.key = key
        fits = w.changes.push(one[0])
    one.ordinal += kind != EFFECT_STRING
    return fits


cdef inline bint is_database_replaced(const Change* c) noexcept nogil:
    if c.kind == EFFECT_FLUSH:
        return c.number == 0 or c.number == ALL_DATABASES
    return c.kind == EFFECT_SWAP and (c.database == 0 or c.target_or_type == 0)


cdef JournalCode skip_summary(Watch* w) noexcept nogil:
    # Skip a record that the cursor has already passed: the cursor may come from a member that is further ahead.
    if not has_seen_up_to(w, w.record.version_after):
        if summary_may_overlap(w.record.entry.data, w.record.size, w.first, w.end):
            return JOURNAL_UNAVAILABLE
        w.version = w.record.version_after
        w.changes_seen = ALL_CHANGES
    w.position = w.record.next
    return JOURNAL_OK


cdef JournalCode take_record(Watch* w) noexcept nogil:
    cdef Reader r = Reader(w.record.entry.data + 1, w.record.entry.data + w.record.size, False)
    cdef bint fits = True
    cdef KeyChange one
    cdef Change c
    memset(&c, 0, sizeof(c))
    c.kind = EFFECT_ATOMIC_WRITE
    one.version = w.record.version_before
    one.number = one.ordinal = 0
    while r.at < r.end and fits:
        decode_change(&r, &c)
        one.number += 1
        one.value = c.value
        if r.failed or (is_unseen_change(w, &one) and is_database_replaced(&c)):
            return JOURNAL_UNAVAILABLE
        if c.kind == EFFECT_ATOMIC_WRITE:
            one.version += 1
            one.number = one.ordinal = 0
        elif c.kind == EFFECT_MOVE:
            fits = collect_change(w, &one, EFFECT_DROP, c.database, c.key)
            one.number += 1
            fits = fits and collect_change(w, &one, c.kind, c.target_or_type, c.second_key)
        elif c.kind == EFFECT_COPY:
            fits = collect_change(w, &one, c.kind, c.target_or_type, c.second_key)
        elif c.kind == EFFECT_STRING or c.kind == EFFECT_DROP or c.kind == EFFECT_SPLICE or c.kind == EFFECT_EXPIRY:
            fits = collect_change(w, &one, c.kind, c.database, c.key)
    if not fits:
        return JOURNAL_NO_MEMORY
    # Never move the cursor back: it may come from a member that is further ahead.
    if one.version >= w.version:
        w.version = one.version
        w.changes_seen = ALL_CHANGES
    w.position = w.record.next
    return JOURNAL_OK


cdef JournalCode watch_next(Watch* w) noexcept nogil:
    cdef JournalCode code = JOURNAL_UNAVAILABLE
    cdef uint64_t reached = 0, recorded = 0
    w.changes.clear()
    # If the record was overwritten, find the position again. The watcher may not have needed that record: its cursor may
    # come from a member that is further ahead.
    while code == JOURNAL_UNAVAILABLE:
        if not find_position(w):
            return JOURNAL_UNAVAILABLE
        # seq_cst: pairs with `journal_publish_version`, so the records up to this version are visible. The load is also ordered
        # after the watcher's change of the filter; see prefix_filter.hpp.
        reached = w.journal.version.load(memory_order_seq_cst)
        recorded = w.journal.recorded.load(memory_order_acquire)
        code = journal_read(w.journal, w.position, False, &w.record)
        w.has_position = code != JOURNAL_UNAVAILABLE
    if code == JOURNAL_END and reached > w.version:
        # If no record is left although the watcher has not reached `recorded`, then `journal_restart` was dropping the
        # records while `find_position` ran.
        if not has_seen_up_to(w, recorded):
            return JOURNAL_UNAVAILABLE
        # skip the writes up to `reached`: the journal left them out, as they concern no watcher
        w.version = reached
        w.changes_seen = ALL_CHANGES
        return JOURNAL_OK
    if code != JOURNAL_OK:
        return code
    if not has_seen_up_to(w, w.record.version_before):
        return JOURNAL_UNAVAILABLE
    return skip_summary(w) if <unsigned char>w.record.entry.data[0] == RECORD_SUMMARY else take_record(w)


cdef ChangeResult change_result(const Journal* j, const KeyChange* one, ValueNote* note) noexcept nogil:
    if one.kind == EFFECT_STRING:
        return RESULT_VALUE
    note[0] = value_log_find(j.value_log(), one.version, one.ordinal)
    if one.kind == EFFECT_DROP:         # even without its note, it is true that the key is gone
        return RESULT_NONE if note.size == NOTE_COLLECTION else RESULT_DELETED
    if note.size == NOTE_ABSENT:
        return RESULT_NONE
    return RESULT_DELETED if note.size == NOTE_COLLECTION else RESULT_NOTED


cdef void watch_release(Watch* w) noexcept nogil:
    w.record.entry.release()
    w.changes.release()


class Forgotten(Exception):
    """The changes after the cursor are no longer kept. Read the current state again."""


@cython.final
cdef class Interest:
    """A set of key prefixes whose changes wake this process. Changes of other keys wake it only occasionally.

    To avoid missing changes: add a prefix, read `round`, call `Watcher.take` until it returns nothing, and then pass that
    round to `wait`.

    All interests of one view share a filter, and so wake each other. Any thread may wait or wake; only one thread
    at a time may change the prefixes.
    """
    cdef readonly View view
    cdef set prefixes

    def __cinit__(self, machine):
        self.prefixes = set()
        self.view = as_view(machine)

    def add(self, bytes prefix not None) -> None:
        view_check(self.view, 0)
        if prefix not in self.prefixes:
            self.prefixes.add(prefix)
            self.count(prefix, 1)

    def discard(self, bytes prefix not None) -> None:
        if prefix in self.prefixes:
            self.prefixes.remove(prefix)
            self.count(prefix, -1)

    def close(self) -> None:
        """Discard all prefixes, and wake the threads in `wait`. Without this call, the prefixes stay in the filter."""
        while self.prefixes:
            self.count(self.prefixes.pop(), -1)
        if is_from_this_process(self.view):
            filter_wake(self.view.prefix_filter)

    cdef int count(self, bytes prefix, int step) except -1:
        cdef Key key
        key_from_bytes(prefix, &key)
        if is_from_this_process(self.view):
            filter_update(self.view.prefix_filter, key.bytes, key.size, step)
        return 0

    @property
    def round(self) -> int:
        """The wake-up counter to pass to `wait`. It advances after a key with one of the prefixes has changed."""
        view_check(self.view, 0)
        # seq_cst: pairs with the increment in `filter_wake`; see prefix_filter.hpp
        return self.view.prefix_filter.round.load(memory_order_seq_cst)

    def wait(self, uint32_t seen, double timeout_s) -> bool:
        """Wait without the GIL until `round` differs from `seen`.

        Returns False after the timeout, or if the member runs in another process and has stopped.
        """
        cdef int64_t deadline_ns = clock_monotonic_ns() + <int64_t>(timeout_s * 1e9)
        cdef bint goes_on = True
        view_check(self.view, 0)
        with nogil:
            # seq_cst: pairs with the increment in `filter_wake`; see prefix_filter.hpp
            while goes_on and self.view.prefix_filter.round.load(memory_order_seq_cst) == seen:
                goes_on = clock_monotonic_ns() < deadline_ns and self.view.await_journal(seen, deadline_ns)
        return goes_on


@cython.final
cdef class Watcher:
    """Watches first <= key < end (None: no upper bound) in database 0, after a cursor. Not thread-safe.

    With `filtered`, the watcher skips most keys that match no prefix of any `Interest` of this view.
    """
    cdef View view
    cdef bint filtered
    cdef tuple bounds           # keeps alive the bytes that `watch.first` and `watch.end` point into
    cdef Watch watch

    def __cinit__(self, machine, uint64_t version, uint64_t number=ALL_CHANGES, *,
                  bytes first=b"", bytes end=None, bint filtered=False):
        self.filtered = filtered
        self.view = as_view(machine)
        view_check(self.view, 0)
        self.bounds = (first, end)
        self.watch.journal = self.view.journal
        self.watch.version = version
        self.watch.changes_seen = number
        key_from_bytes(first, &self.watch.first)
        if end is not None:
            key_from_bytes(end, &self.watch.end)

    def __dealloc__(self):
        watch_release(&self.watch)

    cdef bytes noted_value(self, Key key, const ValueNote* note):
        """Return the value that a note describes, or None if it is no longer available."""
        cdef bytes value
        cdef Key later
        if note.has_copy:
            value = PyBytes_FromStringAndSize(NULL, note.size)
            if value_log_read(self.watch.journal.value_log(), note, <char*>value):
                return value
        value = view_get_stored(self.view, 0, key)
        if value is None:
            return None
        key_from_bytes(value, &later)
        return value[:note.size] if note_is_start_of(note, later) else None

    cdef bint report(self, list found, const KeyChange* one, uint64_t* noted_bytes) except -1:
        """Append a change to `found` if it concerns this watcher. Returns False if `take` must stop before this change."""
        cdef ValueNote note
        if self.filtered and not filter_matches(self.view.prefix_filter, one.key.bytes, one.key.size):
            return True
        cdef ChangeResult result = change_result(self.watch.journal, one, &note)
        value = None
        if result == RESULT_NONE:
            return True
        if result == RESULT_VALUE:
            value = PyBytes_FromStringAndSize(one.value.bytes, one.value.size)
        elif result == RESULT_NOTED:
            if noted_bytes[0] < MAX_NOTED_BYTES:
                value = self.noted_value(one.key, &note)
            if value is None:
                return False
            noted_bytes[0] += note.size
        found.append((one.version, one.number, PyBytes_FromStringAndSize(one.key.bytes, one.key.size), value))
        return True

    @property
    def position(self) -> tuple:
        """The cursor (version, number) after all changes that were taken or skipped."""
        return self.watch.version, self.watch.changes_seen

    def take(self, uint32_t most=1000) -> list:
        """Return the next changes as [(version, number, key, value), ...]; the value of a deleted key is None.

        The result may have more than `most` changes, to complete a journal record, or fewer if the values are large.

        Raises Forgotten if the journal has lost a change after `position` that may concern this watcher.
        """
        cdef JournalCode code
        cdef size_t i
        cdef list found = []
        cdef const KeyChange* one
        cdef uint64_t noted_bytes = 0
        if self.view is None:
            return found
        view_check(self.view, 0)
        while <size_t>len(found) < most:
            code = watch_next(&self.watch)
            if code == JOURNAL_END or (code == JOURNAL_UNAVAILABLE and found):
                break
            if code == JOURNAL_NO_MEMORY:
                raise MemoryError("cannot allocate memory for the list of changes")
            if code == JOURNAL_UNAVAILABLE:
                raise Forgotten
            for i in range(self.watch.changes.size):
                one = &self.watch.changes.data[i]
                if not self.report(found, one, &noted_bytes):
                    self.watch.version, self.watch.changes_seen = one.version, one.number - 1
                    self.watch.has_position = False
                    if not found:
                        raise Forgotten
                    return found
        return found


def journal_version(machine) -> int:
    """Return the version up to which watchers can take changes. It may briefly lag behind the committed state's version."""
    cdef View view = machine if isinstance(machine, View) else as_view(machine)
    view_check(view, 0)
    # acquire: pairs with `journal_publish_version`, so the records up to this version are visible
    return view.journal.version.load(memory_order_acquire)
