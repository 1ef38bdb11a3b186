"""This folder's types and exported functions, included in dependency order."""

include "kit.pxd"
include "memory_files.pxd"
include "recovered.pxd"
include "sizes.pxd"
include "state.pxd"
