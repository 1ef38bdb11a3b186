"""A *code note* is a log entry with the fingerprint of the leader's state machine (`engine/_machines/fingerprint.py`).

A leader appends a note when it is elected. The note therefore needs no extra write, and every log with a command of that term
also has the note. A note describes its term, so it stays valid even if its entry is overwritten.

Compaction discards notes. So a member stores the last note before it takes a snapshot (`engine/_machines/code_history.py`),
and a leader repeats its note when it offers a snapshot to a peer.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.compiled cimport CodeNote, Member
from tenure._raft.types cimport ENTRY_NORMAL, LEADER, Entry


cdef void code_note_propose(Member* m, int64_t now_ns) noexcept nogil:
    if m.raft.role != LEADER or m.python.settings.fingerprint == 0:
        m.python.is_code_note_due = False
    elif m.python.code_note_term != m.raft.term or m.python.is_code_note_due:
        if host_entry_propose(m, HOST_CODE_NOTE, m.python.settings.fingerprint, now_ns):
            m.python.code_note_term = m.raft.term
            m.python.is_code_note_due = False


cdef uint64_t fingerprint_of(const Member* m, uint64_t term) noexcept nogil:
    """Return the fingerprint recorded for `term`, or 0 if unknown."""
    cdef size_t i
    for i in range(m.python.code_notes.size):
        if m.python.code_notes.data[i].term == term:
            return m.python.code_notes.data[i].fingerprint
    return 0


cdef bint code_note_add(Member* m, uint64_t term, uint64_t fingerprint) noexcept nogil:
    while m.python.code_notes.size and m.python.code_notes.data[0].term < m.raft.log.offset_term:
        m.python.code_notes.remove(0)
    return fingerprint_of(m, term) != 0 or m.python.code_notes.push(CodeNote(term, fingerprint))


cdef bint code_notes_collect(Member* m, const Entry* entries, size_t count) noexcept nogil:
    """Record the code notes among newly appended entries. Returns False if out of memory."""
    cdef uint64_t fingerprint
    cdef size_t i
    for i in range(count):
        if host_entry_decode(&entries[i], HOST_CODE_NOTE, &fingerprint) and not code_note_add(m, entries[i].term, fingerprint):
            return False
    return True


cdef bint is_logged_under_own_code(const Member* m, uint64_t index) noexcept nogil:
    """Whether all commands from `index` on were logged under this member's code. `index` must be in the log.

    Later commands count as well: their leader has applied this one first, perhaps with other code.
    """
    cdef const Entry* entry
    cdef uint64_t checked_term = 0
    cdef size_t i
    for i in range(index - m.raft.log.offset - 1, m.raft.log.entries.size):
        entry = &m.raft.log.entries.data[i]
        if entry.term != checked_term and entry.kind == ENTRY_NORMAL and entry.data != NULL:
            if fingerprint_of(m, entry.term) != m.python.settings.fingerprint:
                return False
            checked_term = entry.term
    return m.python.settings.fingerprint != 0


cdef bint has_code_changed(const Member* m) noexcept nogil:
    cdef size_t i
    for i in range(m.python.code_notes.size):
        if m.python.code_notes.data[i].fingerprint != m.python.settings.fingerprint:
            return True
    return False
