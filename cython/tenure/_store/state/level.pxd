# The *level* of a group: the highest kind of effect that its leaders may write. Leader only.
#
# Builds differ in the kinds of effects that they know, and a member stops at an effect of an unknown kind. So:
#
#     a new group begins at the highest level that its first members all know;
#     the level rises when all members have known a higher one for the *trial*, during which any member can be downgraded;
#     a member of a lower level lowers the group's level, and ends a trial. A member not heard from changes nothing.
#
# The level and the trial are part of the state, so restarts and new leaders continue them. Their record is added to the next
# atomic write, so merely opening a store changes neither the store's version nor its digest. Only an idle leader writes the
# record in an atomic write of its own, after a while.
#
# Older builds keep the record like any other key, but do not update it. So during a trial every entry rewrites the record.
# If the state is newer than the record, the group was downgraded meanwhile, and the trial begins again.
#
#     state      of the group's own database: key: a zero byte and "level"; its value: numbers (tree/codec.pxd): the level,
#                the level on trial (0: none), the group's time when that trial began
#
# An *effect* is one change as the log records it; its kinds are numbered (`changes.pxd`). An *atomic write* is a set of
# changes that take effect together, under one new version. The *group's own database* keeps internal records, apart from the
# clients' databases. The *group's time* is a clock that all members share (`_raft/group_time.pyx`).

from libc.stdint cimport int64_t, uint32_t

from tenure._core.evaluation cimport Builds

# Reads the level from the state. Call it when this member begins to lead.
cdef void level_load(Store* store) noexcept nogil
# Updates the level from the kinds of effects that the members' builds know, and copies it to `Head.kinds`. Call it
# between log entries.
cdef void level_follow(Store* store, const Builds* builds, int64_t now_ms) noexcept nogil
# Sets the level to `reached` without a trial period, and records it in an atomic write of its own. Use it only on a
# state that was never written to by the leader of a group.
cdef void level_set(Store* store, uint32_t reached) noexcept nogil
# Adds the level's record to the entry's last atomic write, if the record is outdated or a trial is running. Call it before
# the entry is handed to the log.
cdef void level_record(Store* store) noexcept nogil
