"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "kit.pxd"
include "memory_files.pxd"
include "recovered.pxd"
include "sizes.pxd"
include "state.pxd"
