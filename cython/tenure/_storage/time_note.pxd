# What a host's directory remembers of the groups' time, for the next process on the same boot of this machine.
#
#     file `time`    magic "tenureTM" 8, version u32 = 1, zero u32, boot id 40; then for each group: ahead i64, taken i64
#
# `ahead` is the group's time minus the lease clock, `taken` the lease clock's reading when it was written. A note counts while
# the boot id is the machine's and the clock has not gone back before it: after a reboot, and in a copy on another
# machine, it says nothing. So nothing here is ever synced, and whatever cannot be read or written counts as no note.

from libc.stdint cimport int64_t, uint32_t

# False: nothing is known of this group's time.
cdef bint time_note_read(const char* directory, uint32_t group, int64_t now_ns, int64_t* ahead_ns) noexcept nogil
cdef void time_note_write(const char* directory, uint32_t group, int64_t now_ns, int64_t ahead_ns) noexcept nogil
