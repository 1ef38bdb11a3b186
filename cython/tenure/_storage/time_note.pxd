# Saves each group's time in the data directory, so that it survives a process restart (but not a reboot).
#
#     file `time`    magic "tenureTM" 8, version u32 = 1, offset_low u32, boot id 36, offset_high u32;
#                    then for each group: ahead i64, taken i64
#
# `ahead` is the group's time minus the lease clock, and `taken` is the lease clock at the time of writing. A note is valid
# only if the boot id matches and `taken` is not in the future, so it is ignored after a reboot or on another machine. The
# file is therefore never synced, and an I/O error is treated as a missing note.

from libc.stdint cimport int64_t, uint32_t

# Returns False if there is no valid note for this group.
cdef bint time_note_read(const char* directory, uint32_t group, int64_t now_ns, int64_t* ahead_ns) noexcept nogil
# Returns False if the note could not be written. The file is then removed, because an outdated note is worse than none.
cdef bint time_note_write(const char* directory, uint32_t group, int64_t now_ns, int64_t ahead_ns) noexcept nogil
