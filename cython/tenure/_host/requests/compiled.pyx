"""The way of a request to the leader, and its evaluation there.

These files are one extension module. Each comes after those that it needs.
"""

include "evaluator.pyx"          # evaluates requests on the leader
include "request_numbers.pyx"    # numbers requests for deduplication
include "forwarder.pyx"          # routes commands to the leader
include "peer_requests.pyx"      # the leader's side of forwarding
