"""This folder's types and exported functions, included in dependency order."""

include "disk_lag.pxd"
include "lost_terms.pxd"
include "roster.pxd"
include "timings.pxd"
include "waiter.pxd"
include "member_state.pxd"
