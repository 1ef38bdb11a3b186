"""Reads and writes the file `time`, which carries the group's time across a restart. Not thread-safe."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset


cdef extern from "tenure/_core/time_namespace.hpp" namespace "tenure" nogil:
    int64_t clock_offset_ns() noexcept

cdef enum:
    TIME_NOTE_VERSION = 1
    BOOT_ID_BYTES = 36

cdef struct TimeNoteHeader:
    char magic[8]
    uint32_t version
    uint32_t offset_low         # the writer's time namespace offset; earlier releases leave both halves zero
    char boot_id[36]
    uint32_t offset_high

cdef struct TimeNote:
    int64_t ahead_ns
    int64_t written_at_ns


cdef bint build_time_note_header(TimeNoteHeader* head) noexcept nogil:
    """Fill in the file header for the current boot. Returns False if the boot id is unavailable.

    A different time namespace has a different clock, and is treated like a different boot.
    """
    cdef uint64_t offset_ns = <uint64_t>clock_offset_ns()
    cdef size_t got = 0
    cdef int fd
    memset(head, 0, sizeof(TimeNoteHeader))
    memcpy(head.magic, b"tenureTM", sizeof(head.magic))
    head.version = TIME_NOTE_VERSION
    head.offset_low = <uint32_t>offset_ns
    head.offset_high = <uint32_t>(offset_ns >> 32)
    if file_open(b"/proc/sys/kernel/random/boot_id", OPEN_READ_ONLY, &fd) != 0:
        return False
    if file_read(fd, head.boot_id, BOOT_ID_BYTES, 0, &got) != 0:
        got = 0
    file_close(fd)
    return got == BOOT_ID_BYTES


cdef inline uint64_t time_note_offset(uint32_t group) noexcept nogil:
    return sizeof(TimeNoteHeader) + group * <uint64_t>sizeof(TimeNote)


cdef bint matches_current_boot(int fd, const TimeNoteHeader* now) noexcept nogil:
    cdef TimeNoteHeader head
    cdef size_t got = 0
    return file_read(fd, &head, sizeof(head), 0, &got) == 0 and got == sizeof(head) and memcmp(&head, now, got) == 0


cdef bint time_note_read(const char* directory, uint32_t group, int64_t now_ns, int64_t* ahead_ns) noexcept nogil:
    cdef char path[PATH_BYTES]
    cdef TimeNoteHeader now
    cdef TimeNote note
    cdef size_t got = 0
    cdef int fd = -1
    path_join(path, directory, b"time")
    if not build_time_note_header(&now) or file_open(path, OPEN_READ_ONLY, &fd) != 0:
        return False
    if not matches_current_boot(fd, &now) or file_read(fd, &note, sizeof(note), time_note_offset(group), &got) != 0:
        got = 0
    file_close(fd)
    if got != sizeof(note) or not 0 < note.written_at_ns <= now_ns:
        return False
    ahead_ns[0] = note.ahead_ns
    return True


cdef bint write_note_file(const char* path, uint32_t group, const TimeNote* note) noexcept nogil:
    cdef TimeNoteHeader now
    cdef bint is_written = True
    cdef int fd = -1
    if not build_time_note_header(&now):
        return False
    if file_open(path, OPEN_EXISTING, &fd) != 0 or not matches_current_boot(fd, &now):
        if fd >= 0:
            file_close(fd)
        if file_open(path, OPEN_CREATE, &fd) != 0:
            return False
        is_written = file_write(fd, &now, sizeof(now), 0) == 0
    is_written = is_written and file_write(fd, note, sizeof(TimeNote), time_note_offset(group)) == 0
    file_close(fd)
    return is_written


cdef bint time_note_write(const char* directory, uint32_t group, int64_t now_ns, int64_t ahead_ns) noexcept nogil:
    cdef char path[PATH_BYTES]
    cdef TimeNote note = TimeNote(ahead_ns=ahead_ns, written_at_ns=now_ns)
    path_join(path, directory, b"time")
    if write_note_file(path, group, &note):
        return True
    file_unlink(path)       # needs neither a descriptor nor space
    return False


def read_note(bytes directory not None, uint32_t group, int64_t now_ns) -> int | None:
    """The group's time minus the lease clock, or None."""
    cdef int64_t ahead_ns = 0
    return ahead_ns if time_note_read(directory, group, now_ns, &ahead_ns) else None


def write_note(bytes directory not None, uint32_t group, int64_t now_ns, int64_t ahead_ns) -> None:
    """Save the group's clock offset for the next process in this boot."""
    time_note_write(directory, group, now_ns, ahead_ns)
