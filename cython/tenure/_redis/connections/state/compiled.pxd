"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "addresses.pxd"
include "types.pxd"
include "client_directory.pxd"
include "wording.pxd"
