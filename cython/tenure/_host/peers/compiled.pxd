"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "group_sync.pxd"
include "peer_info.pxd"
include "links.pxd"
include "identity.pxd"
