"""Decides which effects get a note in the value log, and which of those get a copy of their value."""

from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    # A value up to this size is copied even if nobody watches its key, because a watch may start from an earlier version.
    # A HyperLogLog fits.
    MAX_UNWATCHED_COPY_BYTES = 16 << 10
    MAX_WATCHED_COPY_BYTES = 2 << 20    # the size of the largest write that the journal records


cdef void discard_undone_notes(Head* h) noexcept nogil:
    """Remove the notes of rolled-back writes, whose versions the head is about to use again."""
    value_log_discard_from(h.value_log, h.versions.head.version)
    h.noted_version = h.versions.head.version - 1       # the remaining notes may still be rolled back


cdef void add_note(Head* h, uint32_t size, uint64_t position, uint64_t digest) noexcept nogil:
    value_log_add(h.value_log, h.versions.head.version, h.note_ordinal, size, position, digest)
    h.noted_version = h.versions.head.version


cdef bint is_key_watched(const Head* h, Key key) noexcept nogil:
    cdef size_t i
    for i in range(h.watch_probes.size):
        if h.watch_probes.data[i].is_watched(h.watch_probes.data[i].self, key):
            return True
    return False


cdef void remove_watch_probe(Head* h, const void* self) noexcept nogil:
    cdef size_t i
    for i in range(h.watch_probes.size):
        if h.watch_probes.data[i].self == self:
            h.watch_probes.remove(i)
            return


cdef inline void note_removal(Head* h, uint32_t database, const Item* item) noexcept nogil:
    """Note that an effect deletes `item`, or moves it away."""
    if database == 0:
        if item.type != TYPE_STRING and h.value_log != NULL:
            add_note(h, NOTE_COLLECTION, UINT64_MAX, 0)
        h.note_ordinal += 1


cdef void note_result(Head* h, uint32_t database, Key key, const Item* result, uint64_t digest) noexcept nogil:
    """Note that `key` is about to get the value of `result`. Call this before the key's old item is replaced."""
    cdef const Item* replaced
    cdef Key value
    cdef bint is_copied
    if database != 0 or h.value_log == NULL:
        return
    if result.type == TYPE_STRING:
        value = value_bytes(h.versions.base, result)
        is_copied = value.size <= MAX_UNWATCHED_COPY_BYTES or (value.size <= MAX_WATCHED_COPY_BYTES and is_key_watched(h, key))
        add_note(h, value.size, copy_into_log(h.value_log, value) if is_copied else UINT64_MAX, digest)
    else:
        replaced = find_in_head(h, 0, key)
        if replaced != NULL and replaced.type == TYPE_STRING:
            add_note(h, NOTE_COLLECTION, UINT64_MAX, 0)
    h.note_ordinal += 1
