"""This folder's types and exported functions, included in dependency order."""

include "divergence.pxd"
include "health.pxd"
include "member.pxd"
include "shared_reads.pxd"
include "timekeeper.pxd"
