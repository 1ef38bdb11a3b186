"""Timing profiles for the fault tests, in addition to `STABLE` and `FAILOVER`."""

from dataclasses import replace

from tests.harness.timing import FAILOVER, STABLE

# Stalls never trigger an election, but `elect` can replace a dead leader quickly. Leases may lapse.
SHORT_PROMISE = replace(STABLE, promise_s=0.5)
# An election takes one to two seconds, as with the default settings.
SLOW_FAILOVER = replace(FAILOVER, heartbeat_s=0.1, election_timeout_s=1.0)
# Leadership changes only by transfer, to a follower that has responded within the last two heartbeats.
NO_TIMEOUTS = replace(STABLE, heartbeat_s=1.0, election_timeout_s=3600.0, shutdown_timeout_s=3600.0)
