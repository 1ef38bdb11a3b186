"""This folder's types and exported functions, included in dependency order."""

include "newcomers.pxd"
include "scheduling.pxd"
include "spacing.pxd"
include "transfer.pxd"
