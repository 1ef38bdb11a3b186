"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "group_sync.pxd"
include "peer_info.pxd"
include "links.pxd"
include "identity.pxd"
