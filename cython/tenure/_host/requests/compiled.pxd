"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "evaluator.pxd"
include "request_numbers.pxd"
include "forwarder.pxd"
include "peer_requests.pxd"
include "replica.pxd"
