"""This folder's types and exported functions, included in dependency order."""

include "evaluator.pxd"
include "request_numbers.pxd"
include "deliveries.pxd"
include "peer_answers.pxd"
include "forwarder.pxd"
include "peer_requests.pxd"
include "replica.pxd"
