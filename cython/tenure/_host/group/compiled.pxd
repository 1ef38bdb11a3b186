"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "divergence.pxd"
include "health.pxd"
include "member.pxd"
include "shared_reads.pxd"
include "timekeeper.pxd"
