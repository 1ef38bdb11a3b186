"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "front_end.pxd"
include "host_state.pxd"
include "arrivals.pxd"
include "host.pxd"
include "link_watch.pxd"
include "loop.pxd"
include "submissions.pxd"
