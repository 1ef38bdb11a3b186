"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "worker.pxd"
include "log_writer.pxd"
include "snapshotter.pxd"
