"""This folder's types and exported functions, included in dependency order."""

include "completions.pxd"
include "answer.pxd"
include "group_core.pxd"
include "options.pxd"
include "host_core.pxd"
include "loop_inbox.pxd"
include "machine_edge.pxd"
