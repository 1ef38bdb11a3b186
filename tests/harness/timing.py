"""The timing profiles of test clusters. Derive others with `dataclasses.replace`."""

import dataclasses
import warnings
from typing import Any

from tests.harness.waiting import HANG_S

from tenure.config import Config, UnsafeConfigWarning

# Leaders and leases survive a five-second stall. The harness triggers the first election, and a graceful stop still
# transfers leadership immediately.
STABLE = Config(
    heartbeat_s=0.05,
    election_timeout_s=10.0,
    stall_limit_s=HANG_S,
    call_timeout_s=HANG_S,
    shutdown_timeout_s=10.0,
    segment_bytes=4 << 20,
)
# For tests that need an election. Any stall may cause another one, so they must accept further elections.
FAILOVER = dataclasses.replace(STABLE, election_timeout_s=0.5, shutdown_timeout_s=2.0)
# For tests that kill the leader or restart all members, then call `elect`, which waits for lease promises to expire.
# A stall may expire a lease, but does not change the leader.
SHORT_PROMISES = dataclasses.replace(STABLE, promise_s=0.3)
# For tests that must not rely on an election timeout. A leader that loses quorum does not step down.
NO_ELECTIONS = dataclasses.replace(STABLE, election_timeout_s=3600.0)


def without_sync(config: Config) -> Config:
    """Return `config` with fsync off, for write-heavy tests without power loss."""
    with warnings.catch_warnings(action="ignore", category=UnsafeConfigWarning):
        return dataclasses.replace(config, fsync="never")


def settings_of(config: Config) -> dict[str, Any]:
    """The settings that differ from the defaults, for a member in another process."""
    usual = Config()
    names = (field.name for field in dataclasses.fields(Config))
    return {name: getattr(config, name) for name in names if getattr(config, name) != getattr(usual, name)}
