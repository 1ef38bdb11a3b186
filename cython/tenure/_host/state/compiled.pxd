"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "disk_lag.pxd"
include "lost_tail.pxd"
include "roster.pxd"
include "timings.pxd"
include "waiter.pxd"
include "member_state.pxd"
