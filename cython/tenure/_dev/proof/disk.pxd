"""A member's disk: pending writes, durable state, and the effect of a crash."""

from libc.stdint cimport int64_t, uint64_t

from tenure._dev.proof.world cimport DiskWrite, Member, World

cdef void disk_write(World* w, Member* m, DiskWrite* write) noexcept nogil         # takes over the write's buffers
cdef void disk_schedule(World* w, Member* m) noexcept nogil        # starts a sync if there is something to sync
cdef size_t disk_synced(World* w, Member* m, uint64_t number) noexcept nogil       # how many of `writes` are durable now
cdef size_t disk_crash(World* w, Member* m, uint64_t luck) noexcept nogil          # how many of `writes` survive
cdef void disk_wipe(Member* m) noexcept nogil      # erases everything; the process must be stopped
# Drops the last entries; the process must be stopped. Returns whether a start would notice that by the mark.
cdef bint disk_damage(Member* m, uint64_t entries) noexcept nogil
# Whether no vote and no entry is durable. For a voter, that means a lost disk.
cdef bint disk_is_blank(const Member* m) noexcept nogil
cdef void disk_copy(World* w, Member* m) noexcept nogil    # replaces an earlier copy
cdef void disk_put_back(World* w, Member* m) noexcept nogil        # the process must be stopped
cdef void disk_drop_log(Member* m, uint64_t index) noexcept nogil  # drops the entries up to and including `index`
cdef void disk_forget_writes(Member* m) noexcept nogil     # the process is gone
cdef uint64_t disk_last_index(const Member* m) noexcept nogil
cdef int64_t disk_delay(World* w, Member* m) noexcept nogil        # how long a sync that begins now takes
