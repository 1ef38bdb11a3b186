"""Helpers shared by the engine tests."""

import contextlib
import shutil
import time
from dataclasses import replace

import pytest
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure.engine import State
from tenure.errors import OutcomeUnknown, Timeout

# Leadership changes only by transfer. A stopping leader skips members that missed two heartbeats.
ONLY_HAND_OVERS = replace(NO_ELECTIONS, heartbeat_s=2.5)


def stop_unheard(cluster, id, *, graceful=True):
    """Stop one of three members, and transfer leadership so that the new leader considers it inactive.

    A leader counts a member as active for an election timeout after its last reply, and keeps the log for it.
    """
    cluster.stop(id, graceful=graceful)
    (successor,) = cluster.follower_ids()
    cluster.leading_engine().transfer_leadership(successor)
    return cluster.leading_engine()


@contextlib.contextmanager
def stuck(one):
    """Yields an engine whose state machine applies nothing inside the block."""
    one.machines[1].gate.clear()
    try:
        yield one.engines[1]
    finally:
        one.machines[1].gate.set()


def write_until_unknown(engine, write):
    """Expect a write with a short timeout to raise `OutcomeUnknown`. Retry if no leader accepted it in time."""

    def is_unknown():
        with pytest.raises(OutcomeUnknown):
            write()
        return True

    before = engine.status().last_index
    wait_until(is_unknown, "a leader takes the write", ignoring=Timeout)
    engine.configuration()  # wait for the loop to process earlier calls
    assert engine.status().last_index <= before + 1, "a write that ended with Timeout was logged"


def without_a_leader(cluster):
    """Stop all members and restart only member 2, which then knows no leader. Returns its engine."""
    cluster.converge()
    cluster.stop_all(graceful=False)
    return cluster.start(2)


def fail(engine):
    """Make a member stop by itself, by removing its directory."""

    def has_noticed():
        shutil.rmtree(engine.directory, ignore_errors=True)
        return engine.state is State.FAILED

    wait_until(has_noticed, "the member notices that its directory is gone")


def elect_among(cluster, *ids):
    """Return the engine that leads among these members, without waiting for an election timeout.

    Unlike `cluster.elect`, this ignores the other members, one of which may still believe that it leads.
    """
    engines, campaign_at = [cluster.engines[id] for id in ids], 0.0

    def leader():
        nonlocal campaign_at
        states = [engine.state for engine in engines]
        if State.LEADER in states:
            return engines[states.index(State.LEADER)]
        if State.CANDIDATE not in states or time.monotonic() > campaign_at:
            campaign_at = time.monotonic() + 1  # a new campaign discards the votes that are being synced
            for engine in sorted(engines, key=lambda engine: engine.status().last_index):
                cluster.campaign(engine.member_id)
        return None

    return wait_until(leader, "one of them leads")
