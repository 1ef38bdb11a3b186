"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "evaluator.pxd"
include "request_numbers.pxd"
include "forwarder.pxd"
include "peer_requests.pxd"
include "replica.pxd"
