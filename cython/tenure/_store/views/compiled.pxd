"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "journal.pxd"
include "reading.pxd"
include "attached.pxd"
include "journal_summary.pxd"
include "received.pxd"
include "watching.pxd"
