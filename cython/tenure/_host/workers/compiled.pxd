"""This folder's types and exported functions, included in dependency order."""

include "worker.pxd"
include "log_writer.pxd"
include "snapshotter.pxd"
