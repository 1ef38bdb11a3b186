"""This folder's types and exported functions, included in dependency order."""

include "group_sync.pxd"
include "claims.pxd"
include "peer_info.pxd"
include "links.pxd"
include "identity.pxd"
