"""Profiles for the tests of faults, beside `STABLE` and `FAILOVER`."""

from __future__ import annotations

from dataclasses import replace

from tests.harness.timing import FAILOVER, STABLE

# No stall changes the leader, and `elect` soon finds a successor for one that is gone. Leases may lapse.
SHORT_PROMISE = replace(STABLE, promise_s=0.5)
# An election takes one to two seconds, as with the default settings.
SLOW_FAILOVER = replace(FAILOVER, heartbeat_s=0.1, election_timeout_s=1.0)
# Only a handover brings a new leader. A leader chooses among the followers that answered within two heartbeats.
NO_TIMEOUTS = replace(STABLE, heartbeat_s=1.0, election_timeout_s=3600.0, shutdown_timeout_s=3600.0)
