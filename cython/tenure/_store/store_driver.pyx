"""A store driven directly from Python, without a host. For tests, simulations and the conversion of old directories."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob, blob_release
from tenure._core.evaluation cimport MAX_APPLY_BATCH, CommittedEntry
from tenure._store.state.compiled cimport (
    TYPE_STRING, Chunks, Element, ElementWalk, Loading, Store, begin_loading, copy_key, drop_element, drop_key,
    dump_chunks_new, effects_check, expiry_of, flush_database, load_adopt, move_key, put_element, put_message, put_string,
    set_date_offset, set_expiry, splice_string, store_apply, store_apply_batch, store_become_follower, store_become_leader,
    store_begin_write, store_digest, store_find_key, store_has_changes, store_new, store_on_entry_logged,
    store_on_entry_refused, store_reclaim, store_release, store_retain, store_take_entry, store_undo, swap_databases,
    value_bytes, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport (
    BY_KEY, DATABASE_COUNT, Cursor, Item, Key, Root, Savepoint, cursor_first, cursor_item, cursor_next, item_key,
    versions_pin, versions_unpin,
)


class StoreFull(Exception):
    """The store does not have enough memory for a change."""


cdef Key as_key(bytes data):
    cdef Key key
    key.bytes = data
    key.size = <uint32_t>len(data)
    return key


cdef bytes key_to_bytes(Key key):
    return (<char*>key.bytes)[:key.size]


cdef object item_to_python(const char* base, const Item* item):
    cdef Element element
    cdef ElementWalk w
    if item.type == TYPE_STRING:
        return key_to_bytes(value_bytes(base, item))
    pairs = []
    walk_first(&w, base, item)
    while walk_element(&w, &element):
        pairs.append((key_to_bytes(element.key), key_to_bytes(element.value)))
        walk_next(&w)
    return pairs


@cython.final
cdef class StoreDriver:
    """One member's store. Methods that change it return None or raise StoreFull."""
    cdef Store* store
    cdef Savepoint savepoint

    def __cinit__(self, *, uint64_t limit=0):
        self.store = store_new(limit)
        if self.store == NULL:
            raise MemoryError("cannot allocate memory for a store")

    def __dealloc__(self):
        store_release(self.store)

    # ---- methods for a leader: evaluate writes, and turn their changes into log entries

    def lead(self, uint64_t term, uint64_t applied) -> None:
        """Begin to evaluate writes as the leader of `term`. All entries of earlier terms must have been applied."""
        store_become_leader(self.store, term, applied)

    def follow(self) -> None:
        """Stop leading, and discard uncommitted changes."""
        store_become_follower(self.store)

    def agree(self, uint32_t kinds) -> None:
        """Let log entries use the effect kinds numbered up to `kinds`, as if every member's build supported them."""
        self.store.head.max_effect_kind = kinds

    def begin_atomic_write(self, int64_t wall_ms=0, *, bint undoable=False) -> None:
        """Begin an atomic write."""
        store_begin_write(self.store, wall_ms, &self.savepoint if undoable else NULL)

    def undo(self) -> None:
        """Undo the current atomic write, which must have been begun as undoable."""
        store_undo(self.store, &self.savepoint)

    def changed(self) -> bool:
        """Whether the current atomic write has changed anything."""
        return store_has_changes(self.store)

    cdef int check(self, bint done) except -1:
        if not done:
            raise StoreFull
        return 0

    def string(self, uint32_t database, bytes key not None, bytes value not None, int64_t end_ms=0) -> None:
        self.check(put_string(&self.store.head, database, as_key(key), end_ms, as_key(value)))

    def drop(self, uint32_t database, bytes key not None) -> None:
        self.check(drop_key(&self.store.head, database, as_key(key)))

    def end(self, uint32_t database, bytes key not None, int64_t end_ms) -> None:
        self.check(set_expiry(&self.store.head, database, as_key(key), end_ms))

    def splice(self, uint32_t database, bytes key not None, uint64_t at, uint64_t gone, bytes value not None) -> None:
        self.check(splice_string(&self.store.head, database, as_key(key), at, gone, as_key(value)))

    def element(self, uint32_t database, bytes key not None, uint32_t type, bytes element not None, bytes value=b"") -> None:
        self.check(put_element(&self.store.head, database, as_key(key), type, as_key(element), as_key(value)))

    def lose(self, uint32_t database, bytes key not None, bytes element not None) -> None:
        self.check(drop_element(&self.store.head, database, as_key(key), as_key(element)))

    def move(self, uint32_t database, bytes key not None, uint32_t to_database, bytes to not None) -> None:
        self.check(move_key(&self.store.head, database, as_key(key), to_database, as_key(to)))

    def copy(self, uint32_t database, bytes key not None, uint32_t to_database, bytes to not None) -> None:
        self.check(copy_key(&self.store.head, database, as_key(key), to_database, as_key(to)))

    def flush(self, uint32_t database) -> None:
        self.check(flush_database(&self.store.head, database))

    def swap(self, uint32_t one, uint32_t other) -> None:
        self.check(swap_databases(&self.store.head, one, other))

    def date(self, int64_t offset_ms) -> None:
        """Set the offset that is added to the group's time to get the date (Unix time)."""
        self.check(set_date_offset(&self.store.head, offset_ms))

    def message(self, uint32_t kind, bytes channel not None, bytes text not None) -> None:
        self.check(put_message(&self.store.head, kind, as_key(channel), as_key(text)))

    def live(self, uint32_t database, bytes key not None) -> object:
        """Return a key's value, including uncommitted changes; None if the key is missing or has expired."""
        cdef bint done
        cdef Item* item = store_find_key(self.store, database, as_key(key), &done)
        self.check(done)
        return None if item == NULL else item_to_python(self.store.versions.base, item)

    def entry(self) -> bytes | None:
        """Return the changes made since the previous entry, encoded as a new log entry; None if there are none."""
        cdef bint failed
        cdef Blob* blob = store_take_entry(self.store, &failed)
        if blob == NULL:
            self.check(not failed)
            return None
        entry = PyBytes_FromStringAndSize(blob.bytes(), blob.size)
        blob_release(blob)
        return entry

    def logged(self, uint64_t index) -> None:
        """Report that the log accepted the latest result of `entry()`, and gave it `index`."""
        self.check(store_on_entry_logged(self.store, index))

    def refused(self) -> None:
        """Report that the log refused the latest result of `entry()`. The store undoes that entry's changes."""
        store_on_entry_refused(self.store)

    # ---- methods for any member, leader or follower

    def machine(self) -> KeyValueMachine:
        """Return a `KeyValueMachine` over this store, for reading. A host may run it once this driver stops writing."""
        cdef KeyValueMachine machine = KeyValueMachine()
        machine.open(store_retain(self.store))
        return machine

    def apply(self, uint64_t index, uint64_t term, bytes entry not None) -> int:
        """Apply a committed entry. Returns 0, or the ApplyCode with which the member must stop."""
        return store_apply(self.store, index, term, entry, <uint64_t>len(entry))

    def apply_together(self, uint64_t first_index, tuple entries not None, int64_t deadline_ns=INT64_MAX) -> int:
        """Apply consecutive entries in one step. Returns how many were applied."""
        cdef CommittedEntry committed[MAX_APPLY_BATCH]
        cdef uint64_t versions[MAX_APPLY_BATCH]
        cdef size_t i, count = min(<size_t>len(entries), <size_t>MAX_APPLY_BATCH)
        cdef Key entry
        for i in range(count):
            entry = as_key(<bytes?>entries[i])
            committed[i].index, committed[i].bytes, committed[i].size = first_index + i, entry.bytes, entry.size
        return store_apply_batch(self.store, committed, count, deadline_ns, versions) if count else 0

    def tidy(self, uint32_t limit=1000) -> bool:
        """Free up to `limit` nodes and items that are no longer needed. Returns whether more are left."""
        return store_reclaim(self.store, limit)

    def dump(self, size_t goal_bytes=65536) -> Chunks:
        """Dump the current committed state in chunks of about `goal_bytes`."""
        return dump_chunks_new(self.store, goal_bytes)

    def load(self, chunks) -> None:
        """Load a dump. Raises ValueError if it is invalid."""
        cdef Loading loading = begin_loading(self.store)
        for chunk in chunks:
            loading.feed(chunk)
        loading.end()
        self.check(load_adopt(loading.load, self.store.versions))

    cdef dict state_to_dict(self, const Root* root):
        cdef Cursor c
        cdef Item* item
        cdef uint32_t database
        found = {}
        for database in range(<uint32_t>DATABASE_COUNT):
            cursor_first(&c, self.store.versions.base, root.databases[database].keys)
            while True:
                item = cursor_item(&c)
                if item == NULL:
                    break
                found[database, key_to_bytes(item_key(item, BY_KEY))] = (
                    item.type, expiry_of(item), item_to_python(self.store.versions.base, item))
                cursor_next(&c)
        return found

    def head(self) -> dict:
        """Return the newest state, including uncommitted changes, as {(database, key): (type, expiry, value)}.

        The value of a collection is a list of its elements, as (key, value) pairs.
        """
        return self.state_to_dict(&self.store.versions.head)

    def committed(self) -> dict:
        """Like `head`, for the committed state, which readers see."""
        cdef int32_t slot
        cdef const Root* root = versions_pin(self.store.versions, &slot)
        found = self.state_to_dict(root)
        versions_unpin(self.store.versions, slot)
        return found

    def ends(self, uint32_t database) -> list:
        """Return [(expiry, key), ...] for the head's keys that have a TTL, earliest first."""
        cdef Cursor c
        cdef Item* item
        found = []
        cursor_first(&c, self.store.versions.base, self.store.versions.head.databases[database].expiries)
        while True:
            item = cursor_item(&c)
            if item == NULL:
                return found
            found.append((expiry_of(item), key_to_bytes(item_key(item, BY_KEY))))
            cursor_next(&c)

    @property
    def digest(self) -> int: return store_digest(self.store)
    @property
    def version(self) -> int: return self.store.versions.head.version
    @property
    def offset_ms(self) -> int: return self.store.versions.head.date_offset_ms
    @property
    def bytes_in_use(self) -> int: return self.store.space.used_bytes
    @property
    def resident_bytes(self) -> int: return self.store.space.resident_bytes
    @property
    def moved_bytes(self) -> int: return self.store.compaction.relocation.moved_bytes


def is_entry(bytes entry not None) -> bool:
    """Whether `entry` consists only of effects that this build knows."""
    return effects_check(entry, <uint64_t>len(entry))
