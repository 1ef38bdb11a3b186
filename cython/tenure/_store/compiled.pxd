"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "deduplication.pxd"
include "first_release.pxd"
include "locks.pxd"
include "machine.pxd"
include "transaction.pxd"
include "usage.pxd"
