"""This folder's types and exported functions, included in dependency order."""

include "subscriptions.pxd"
include "tracking.pxd"
