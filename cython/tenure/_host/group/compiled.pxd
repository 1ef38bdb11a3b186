"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "divergence.pxd"
include "health.pxd"
include "member.pxd"
include "shared_reads.pxd"
include "timekeeper.pxd"
