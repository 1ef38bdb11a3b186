"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "front_end.pxd"
include "host_state.pxd"
include "arrivals.pxd"
include "host.pxd"
include "link_watch.pxd"
include "loop.pxd"
include "submissions.pxd"
