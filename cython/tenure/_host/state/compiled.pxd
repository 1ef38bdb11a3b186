"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "disk_lag.pxd"
include "lost_tail.pxd"
include "roster.pxd"
include "timings.pxd"
include "waiter.pxd"
include "member_state.pxd"
