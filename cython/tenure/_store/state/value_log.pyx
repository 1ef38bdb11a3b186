"""Writes and reads the notes from which watchers learn the result of a change; see `value_log.pxd`."""

from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed, memory_order_release

from tenure._store.tree.compiled cimport Key, digest_bytes


cdef extern from "tenure/_store/state/value_log.hpp" namespace "tenure" nogil:
    const uint64_t VALUE_LOG_NOTES
    const uint64_t VALUE_LOG_BYTES
    void value_log_before_overwrite() noexcept
    void value_log_after_read() noexcept
    void value_log_copy(char* into, const char* source, uint64_t size) noexcept


# ---- the thread that changes the store. Its loads are relaxed, because no other thread stores these words.

cdef void value_log_discard_from(ValueLog* log, uint64_t version) noexcept nogil:
    cdef uint64_t first = log.first_note.load(memory_order_relaxed), end = log.end_note.load(memory_order_relaxed)
    while end > first and log.notes[(end - 1) % VALUE_LOG_NOTES].version.load(memory_order_relaxed) >= version:
        end -= 1
    # relaxed: readers look only for committed versions, which sort before both the old and the new contents of these notes
    log.end_note.store(end, memory_order_relaxed)


cdef inline void value_log_add(
        ValueLog* log, uint64_t version, uint32_t ordinal, uint32_t size, uint64_t position, uint64_t digest) noexcept nogil:
    cdef uint64_t end = log.end_note.load(memory_order_relaxed)
    cdef StoredNote* note = &log.notes[end % VALUE_LOG_NOTES]
    # relaxed: the fence orders the two announcements, and the release store of `end_note` publishes the note
    if end - log.first_note.load(memory_order_relaxed) == VALUE_LOG_NOTES:
        log.lost_version.store(note.version.load(memory_order_relaxed), memory_order_relaxed)
        log.first_note.store(end + 1 - VALUE_LOG_NOTES, memory_order_release)   # release: publishes `lost_version`
        value_log_before_overwrite()
    note.version.store(version, memory_order_relaxed)
    note.ordinal.store(ordinal, memory_order_relaxed)
    note.size.store(size, memory_order_relaxed)
    note.position.store(position, memory_order_relaxed)
    note.digest.store(digest, memory_order_relaxed)
    log.end_note.store(end + 1, memory_order_release)   # release: pairs with `value_log_find`


cdef inline uint64_t copy_into_log(ValueLog* log, Key value) noexcept nogil:
    """Copy a value into the ring, in one piece, and return its position."""
    cdef uint64_t position = log.end_byte
    if position % VALUE_LOG_BYTES + value.size > VALUE_LOG_BYTES:
        position += VALUE_LOG_BYTES - position % VALUE_LOG_BYTES
    log.end_byte = position + value.size
    if log.end_byte > VALUE_LOG_BYTES:
        log.first_byte.store(log.end_byte - VALUE_LOG_BYTES, memory_order_relaxed)     # relaxed: the fence orders it
        value_log_before_overwrite()
    value_log_copy(log.values + position % VALUE_LOG_BYTES, value.bytes, value.size)
    return position


# ---- readers. Their loads from the rings are relaxed, because they check afterwards that nothing was overwritten.

cdef inline bint is_note_before(const StoredNote* note, uint64_t version, uint32_t ordinal) noexcept nogil:
    cdef uint64_t noted = note.version.load(memory_order_relaxed)
    return noted < version or (noted == version and note.ordinal.load(memory_order_relaxed) < ordinal)


cdef ValueNote value_log_find(const ValueLog* log, uint64_t version, uint32_t ordinal) noexcept nogil:
    cdef uint64_t low, high, end, middle, lowest_read
    cdef const StoredNote* stored
    cdef ValueNote note
    while True:
        low = log.first_note.load(memory_order_acquire)     # acquire: `end_note` is then at least as high
        high = end = lowest_read = log.end_note.load(memory_order_acquire)     # acquire: pairs with `value_log_add`
        while low < high:
            middle = (low + high) // 2
            lowest_read = min(lowest_read, middle)
            if is_note_before(&log.notes[middle % VALUE_LOG_NOTES], version, ordinal):
                low = middle + 1
            else:
                high = middle
        stored = &log.notes[low % VALUE_LOG_NOTES]
        note = ValueNote(NOTE_ABSENT, False, 0, 0)
        if (low < end and stored.version.load(memory_order_relaxed) == version
                and stored.ordinal.load(memory_order_relaxed) == ordinal):
            note.size = stored.size.load(memory_order_relaxed)
            note.position = stored.position.load(memory_order_relaxed)
            note.digest = stored.digest.load(memory_order_relaxed)
            note.has_copy = note.position != UINT64_MAX
        value_log_after_read()
        if log.first_note.load(memory_order_acquire) <= lowest_read:    # acquire: `lost_version` is then as new
            if note.size == NOTE_ABSENT and version <= log.lost_version.load(memory_order_relaxed):
                note.size = NOTE_LOST
            return note


cdef bint value_log_read(const ValueLog* log, const ValueNote* note, char* into) noexcept nogil:
    value_log_copy(into, log.values + note.position % VALUE_LOG_BYTES, note.size)
    value_log_after_read()
    return log.first_byte.load(memory_order_relaxed) <= note.position     # relaxed: the fence orders it


cdef bint note_is_start_of(const ValueNote* note, Key later) noexcept nogil:
    return note.size <= later.size and digest_bytes(later.bytes, note.size, 0) == note.digest
