"""This folder's types and exported functions, included in dependency order."""

include "endpoint.pxd"
include "queue_driver.pxd"
