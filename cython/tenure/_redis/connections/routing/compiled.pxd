"""This folder's types and exported functions, included in dependency order."""

include "cluster.pxd"
include "redirection.pxd"
include "sentinel.pxd"
