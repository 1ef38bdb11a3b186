# The *level* of a group: the highest effect kind that its leaders may write. Leader only.
#
# Builds support different effect kinds, and a member stops when it encounters an unknown kind. So:
#
#     a new group starts at the highest level that all its initial members support;
#     the level rises once all members have supported a higher one for a *trial* period, during which downgrades are allowed;
#     a member with a lower level lowers the group's level, and ends a trial. An unreachable member has no effect.
#
# The level and the trial are part of the state, so they survive restarts and failovers. Their record is added to the next
# atomic write, so merely opening a store changes neither the store's version nor its digest. Only an idle leader writes the
# record in an atomic write of its own, after a while.
#
# Older builds keep the record like any other key, but do not update it. So during a trial every entry rewrites the record.
# If the state is newer than the record, the group was downgraded meanwhile, and the trial begins again.
#
#     state      of the group's own database: key: a zero byte and "level"; its value: numbers (tree/codec.pxd): the level,
#                the level on trial (0: none), the group's time when that trial began

from libc.stdint cimport int64_t, uint32_t

from tenure._core.evaluation cimport MemberBuilds

# Reads the level from the state. Call it when this member becomes the leader.
cdef void feature_level_load(Store* store) noexcept nogil
# Updates the level from the effect kinds that the members' builds support, and copies it to `Head.max_effect_kind`. Call it
# between log entries.
cdef void feature_level_update(Store* store, const MemberBuilds* builds, int64_t now_ms) noexcept nogil
# Sets the level to `reached` without a trial period, and records it in an atomic write of its own. Use it only on a
# state that was never written to by the leader of a group.
cdef void feature_level_set(Store* store, uint32_t reached) noexcept nogil
# Adds the level's record to the entry's last atomic write, if the record is outdated or a trial is running. Call it before
# the entry is handed to the log.
cdef void feature_level_record(Store* store) noexcept nogil
