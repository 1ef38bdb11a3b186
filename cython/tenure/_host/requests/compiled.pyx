"""Forwards requests to the leader, and evaluates them there.

These files form one extension module, and are listed in dependency order.
"""

include "evaluator.pyx"          # evaluates requests on the leader
include "request_numbers.pyx"    # numbers requests for deduplication
include "deliveries.pyx"         # the states and outcomes of a command
include "peer_answers.pyx"       # waits for the leader's answers
include "dispatching.pyx"        # proposes or sends waiting commands
include "forwarder.pyx"          # routes commands to the leader
include "peer_requests.pyx"      # the leader's side of forwarding
