"""This folder's types and exported functions, included in dependency order."""

include "journal.pxd"
include "reading.pxd"
include "attached.pxd"
include "journal_summary.pxd"
include "received.pxd"
include "watching.pxd"
include "read_sets.pxd"
