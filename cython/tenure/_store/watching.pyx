"""Follows the changes of keys, for Python: every change of a string once, in the order in which they happened.

A place is (version, number): which batch, and which of its changes. A watcher that goes on behind a place misses nothing and
sees nothing twice, on whichever member. Most changes are in the journal with their value. What only says how a value changed
(an append, a renaming, another life) is looked up in the newest state; if it is not there any more the key has changed again
since, and that change is told instead.
"""

cimport cython
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memset
from libcpp.atomic cimport memory_order_acquire, memory_order_seq_cst
from posix.unistd cimport usleep

from cpython.bytes cimport PyBytes_FromStringAndSize

from tenure._core.clock cimport clock_monotonic_ns
from tenure._core.wakeup cimport wakeup_wait
from tenure._store.changes cimport Change, take_change
from tenure._store.codec cimport Reader
from tenure._store.effects cimport (
    ALL_DATABASES, EFFECT_COPY, EFFECT_DROP, EFFECT_END, EFFECT_FLUSH, EFFECT_MOVE, EFFECT_SPLICE, EFFECT_STRING, EFFECT_SWAP,
    EFFECT_ATOMIC_WRITE, key_find,
)
from tenure._store.elements cimport TYPE_STRING
from tenure._store.journal cimport (
    JOURNAL_END, JOURNAL_GONE, JOURNAL_NO_MEMORY, JOURNAL_READ, Journal, JournalCode, Record, journal_read,
)
from tenure._store.machine cimport KeyValueMachine
from tenure._store.node cimport DATABASES, Item, Key, Root
from tenure._store.reading cimport key_of, string_of
from tenure._store.tree cimport key_compare
from tenure._store.versions cimport versions_unpin


cdef enum:
    WHOLE = 0xFFFFFFFF          # more changes than a unit has
    LOOK_US = 2000


class Forgotten(Exception):
    """What follows the place is not known here any more: read anew."""


@cython.final
cdef class Watcher:
    """Changes of first <= key < end (None: to the end) in one database, behind a place. One thread at a time."""
    cdef KeyValueMachine machine
    cdef uint32_t database
    cdef bytes first
    cdef bytes end
    cdef uint64_t version       # of the last unit that was seen, in part or as a whole
    cdef uint64_t number        # changes of it that were seen
    cdef uint64_t at            # in the journal; meaningless unless `placed`
    cdef bint placed
    cdef Record record

    def __cinit__(self, KeyValueMachine machine not None, uint64_t version, uint64_t number=WHOLE, *,
                  bytes first=b"", bytes end=None, uint32_t database=0):
        machine.check()
        if database >= DATABASES:
            raise ValueError(f"there is no database {database}")
        memset(&self.record, 0, sizeof(self.record))
        self.machine = machine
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
        cdef const Journal* j = self.machine.journal
        cdef JournalCode code = JOURNAL_READ
        cdef uint64_t before
        while True:
            self.at = j.oldest.load(memory_order_acquire)       # acquire: the record is there, or is seen to be gone
            before = self.machine.version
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

    cdef int tell(self, list found, const Root* root, uint32_t kind, uint32_t database, Key key, Key value) except -1:
        cdef const Item* item
        if not self.concerns(database, key):
            return 0
        if kind == EFFECT_DROP:
            told = None
        elif kind == EFFECT_STRING:
            told = PyBytes_FromStringAndSize(value.bytes, value.size)
        else:
            item = key_find(self.machine.store.versions.base, root, database, key)
            if item == NULL or item.birth > self.version or item.type != TYPE_STRING:
                return 0
            told = string_of(self.machine.store.versions.base, item)
        found.append((self.version, self.number, PyBytes_FromStringAndSize(key.bytes, key.size), told))
        return 0

    cdef int take_entry(self, list found, const Root* root) except -1:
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
                self.tell(found, root, EFFECT_DROP, c.database, c.key, c.value)
                self.number += 1
            if c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY:
                self.tell(found, root, c.kind, c.other, c.second, c.value)
            elif c.kind == EFFECT_STRING or c.kind == EFFECT_DROP or c.kind == EFFECT_SPLICE or c.kind == EFFECT_END:
                self.tell(found, root, c.kind, c.database, c.key, c.value)
        if self.version < seen_version:
            self.version, self.number = seen_version, seen_number       # this member has not come as far yet
        else:
            self.number = WHOLE
        return 0

    def take(self, uint32_t most=1000) -> list:
        """[(version, number, key, value or None where it is gone), ...]: what has changed since, `most` or a few more.

        Forgotten: something that may have changed is not known here any more. The watcher is of no more use then.
        """
        cdef const Root* root
        cdef JournalCode code
        cdef int32_t slot
        cdef list found = []
        self.machine.check()
        if not self.placed:
            self.find_place()
        while <size_t>len(found) < most:
            code = journal_read(self.machine.journal, self.at, False, &self.record)
            if code == JOURNAL_END:
                break
            if code == JOURNAL_NO_MEMORY:
                raise MemoryError("no memory for what has changed")
            if code == JOURNAL_GONE or not self.follows(self.record.before):
                raise Forgotten
            self.at = self.record.next
            root = self.machine.pin(&slot, self.database)       # at least as new as the record
            try:
                self.take_entry(found, root)
            finally:
                versions_unpin(self.machine.store.versions, slot)
        return found


def await_change(KeyValueMachine machine not None, uint64_t version, double timeout_s) -> bool:
    """Wait until the state is another than `version`; False when time is up.

    One thread sleeps until it is woken; others that wait at the same time look again and again.
    """
    cdef Journal* j = machine.journal
    cdef int64_t deadline_ns = clock_monotonic_ns() + <int64_t>(timeout_s * 1e9)
    cdef bint told = True, sleeps
    machine.check()
    sleeps = j.readers.fetch_add(1, memory_order_seq_cst) == 0      # seq_cst: see `publish` in journal.pyx
    try:
        while told and machine.version == version:
            with nogil:
                if sleeps:
                    told = wakeup_wait(&j.wakeup, deadline_ns)
                else:
                    usleep(LOOK_US)
                    told = clock_monotonic_ns() < deadline_ns
        return machine.version != version
    finally:
        j.readers.fetch_sub(1, memory_order_seq_cst)
