"""This folder's types and exported functions, included in dependency order."""

include "front_end.pxd"
include "host_state.pxd"
include "arrivals.pxd"
include "host.pxd"
include "link_watch.pxd"
include "loop.pxd"
include "submissions.pxd"
