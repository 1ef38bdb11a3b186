"""This folder's types and exported functions, included in dependency order."""

include "addresses.pxd"
include "types.pxd"
include "client_directory.pxd"
include "wording.pxd"
