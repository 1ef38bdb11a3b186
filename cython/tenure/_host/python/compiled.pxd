"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "completions.pxd"
include "answer.pxd"
include "group_core.pxd"
include "options.pxd"
include "host_core.pxd"
include "loop_inbox.pxd"
include "machine_edge.pxd"
