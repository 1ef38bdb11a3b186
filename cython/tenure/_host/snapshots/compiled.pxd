"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "newcomers.pxd"
include "scheduling.pxd"
include "transfer.pxd"
