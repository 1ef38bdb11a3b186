"""Follows the changes of keys, for Python: every change of a string once, in the order in which they happened.

A place is (version, number): which batch, and which of its changes. A watcher that goes on behind a place misses nothing and
sees nothing twice, on whichever member. Most changes are in the journal with their value. What only says how a value changed
(an append, a renaming, another life) is looked up in the newest state; if it is not there any more the key has changed again
since, and that change is told instead.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset
from libcpp.atomic cimport memory_order_acquire

from cpython.bytes cimport PyBytes_FromStringAndSize

from tenure._core.clock cimport clock_monotonic_ns
from tenure._store.changes cimport (
    ALL_DATABASES, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_DROP, EFFECT_END, EFFECT_FLUSH, EFFECT_MOVE, EFFECT_SPLICE,
    EFFECT_STRING, EFFECT_SWAP, Change, take_change,
)
from tenure._store.codec cimport Reader
from tenure._store.journal cimport (
    JOURNAL_END, JOURNAL_GONE, JOURNAL_NO_MEMORY, JOURNAL_READ, Journal, JournalCode, Record, journal_read,
)
from tenure._store.node cimport Key
from tenure._store.reading cimport View, key_of, view_check, view_get_unchanged, view_of
from tenure._store.tree cimport key_compare


cdef enum:
    WHOLE = 0xFFFFFFFF          # more changes than a unit has


class Forgotten(Exception):
    """What follows the place is not known here any more: read anew."""


@cython.final
cdef class Watcher:
    """Changes of first <= key < end (None: to the end) in one database, behind a place. One thread at a time."""
    cdef View view
    cdef uint32_t database
    cdef bytes first
    cdef bytes end
    cdef uint64_t version       # of the last unit that was seen, in part or as a whole
    cdef uint64_t number        # changes of it that were seen
    cdef uint64_t at            # in the journal; meaningless unless `placed`
    cdef bint placed
    cdef Record record

    def __cinit__(self, machine, uint64_t version, uint64_t number=WHOLE, *,
                  bytes first=b"", bytes end=None, uint32_t database=0):
        self.view = view_of(machine)
        view_check(self.view, database)
        memset(&self.record, 0, sizeof(self.record))
        self.version = version
        self.number = number
        self.first = first
        self.end = end
        self.database = database

    def __dealloc__(self):
        self.record.entry.release()

    cdef bint follows(self, uint64_t before):
        """Whether what comes behind the version `before` has all that was not seen yet."""
        return before < self.version or (before == self.version and self.number == WHOLE)

    cdef int find_place(self) except -1:
        """The first record that has something behind `version`, or the end."""
        cdef const Journal* j = self.view.journal
        cdef JournalCode code = JOURNAL_READ
        cdef uint64_t before
        while True:
            self.at = j.oldest.load(memory_order_acquire)       # acquire: the record is there, or is seen to be gone
            before = j.version.load(memory_order_acquire)       # acquire: the records that lead to it
            code = journal_read(j, self.at, True, &self.record)
            if code == JOURNAL_READ:
                before = self.record.before
            if code != JOURNAL_GONE and not self.follows(before):
                raise Forgotten
            while code == JOURNAL_READ and (self.record.behind < self.version or (
                    self.record.behind == self.version and self.number == WHOLE)):
                self.at = self.record.next
                code = journal_read(j, self.at, True, &self.record)
            if code != JOURNAL_GONE:
                self.placed = True
                return 0

    cdef bint concerns(self, uint32_t database, Key key):
        cdef Key bound
        if database != self.database:
            return False
        key_of(self.first, &bound)
        if key_compare(key, bound) < 0:
            return False
        if self.end is None:
            return True
        key_of(self.end, &bound)
        return key_compare(key, bound) < 0

    cdef int tell(self, list found, uint32_t kind, uint32_t database, Key key, Key value) except -1:
        if not self.concerns(database, key):
            return 0
        if kind == EFFECT_DROP:
            told = None
        elif kind == EFFECT_STRING:
            told = PyBytes_FromStringAndSize(value.bytes, value.size)
        else:
            told = view_get_unchanged(self.view, database, key, self.version)
            if told is None:
                return 0
        found.append((self.version, self.number, PyBytes_FromStringAndSize(key.bytes, key.size), told))
        return 0

    cdef int take_entry(self, list found) except -1:
        """What is new of the record at hand."""
        cdef uint64_t seen_version = self.version, seen_number = self.number
        cdef Reader r
        cdef Change c
        r.at = self.record.entry.data + 1
        r.end = self.record.entry.data + self.record.size
        r.bad = False
        c.kind = EFFECT_ATOMIC_WRITE
        self.version = self.record.before
        self.number = 0
        while r.at < r.end:
            take_change(&r, &c)
            if r.bad:
                raise SystemError("the journal of the store is damaged")
            if c.kind == EFFECT_ATOMIC_WRITE:
                self.version += 1
                self.number = 0
                continue
            self.number += 1
            if self.version < seen_version or (self.version == seen_version and self.number <= seen_number):
                continue
            if (c.kind == EFFECT_FLUSH and (c.number == self.database or c.number == ALL_DATABASES)) or (
                    c.kind == EFFECT_SWAP and (c.database == self.database or c.other == self.database)):
                raise Forgotten
            if c.kind == EFFECT_MOVE:
                self.tell(found, EFFECT_DROP, c.database, c.key, c.value)
                self.number += 1
            if c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY:
                self.tell(found, c.kind, c.other, c.second, c.value)
            elif c.kind == EFFECT_STRING or c.kind == EFFECT_DROP or c.kind == EFFECT_SPLICE or c.kind == EFFECT_END:
                self.tell(found, c.kind, c.database, c.key, c.value)
        if self.version < seen_version:
            self.version, self.number = seen_version, seen_number       # this member has not come as far yet
        else:
            self.number = WHOLE
        return 0

    def move_to(self, View view not None) -> bool:
        """Continue in the journal of another view of the same group. Returns whether it is another one."""
        if view is self.view:
            return False
        self.view = view
        self.placed = False
        return True

    def take(self, uint32_t most=1000) -> list:
        """[(version, number, key, value or None where it is gone), ...]: what has changed since, `most` or a few more.

        Forgotten: something that may have changed is not known here any more. The watcher is of no more use then.
        """
        cdef JournalCode code
        cdef uint64_t reached
        cdef list found = []
        view_check(self.view, self.database)
        if not self.placed:
            self.find_place()
        while <size_t>len(found) < most:
            reached = self.view.journal.version.load(memory_order_acquire)      # acquire: the records that lead to it
            code = journal_read(self.view.journal, self.at, False, &self.record)
            if code == JOURNAL_END:
                if reached > self.version:      # the journal was being restarted when the place was found
                    raise Forgotten
                break
            if code == JOURNAL_NO_MEMORY:
                raise MemoryError("no memory for what has changed")
            if code == JOURNAL_GONE:            # no loss if the member is still catching up with the watcher's place
                self.find_place()
                continue
            if not self.follows(self.record.before):
                raise Forgotten
            self.at = self.record.next
            self.take_entry(found)
        return found


def await_change(machine, uint64_t version, double timeout_s) -> bool:
    """Wait until the journal leads to another state than `version`. False: time is up, or an attached member has ended."""
    cdef View view = view_of(machine)
    view_check(view, 0)
    view.await_journal(version, clock_monotonic_ns() + <int64_t>(timeout_s * 1e9))
    return journal_version(view) != version


def journal_version(machine) -> int:
    """The version up to which watchers can take changes. It follows the state's version after a moment."""
    cdef View view = view_of(machine)
    view_check(view, 0)
    return view.journal.version.load(memory_order_acquire)      # acquire: the records that lead to it
