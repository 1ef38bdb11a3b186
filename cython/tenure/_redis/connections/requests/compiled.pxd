"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "ops.pxd"
include "pauses.pxd"
include "polls.pxd"
include "reading.pxd"
include "replies.pxd"
include "rights.pxd"
include "tagged.pxd"
