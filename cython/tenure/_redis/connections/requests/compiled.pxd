"""This folder's types and exported functions, included in dependency order."""

include "ops.pxd"
include "pauses.pxd"
include "polls.pxd"
include "reading.pxd"
include "replies.pxd"
include "rights.pxd"
include "tagged.pxd"
