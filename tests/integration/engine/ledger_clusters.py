"""Restarts and compares members whose state machine is a ledger."""

from tests.harness.waiting import wait_until

from tenure.engine import State


def counters(engine):
    return engine.status().counters


def caught_up(cluster):
    leader = cluster.leading_engine()
    last = leader.linearizable_read()
    wait_until(
        lambda: all(e.state is State.FAILED or e.linearizable_read() >= last for e in cluster.engines.values()),
        "members lag",
    )


def same_everywhere(cluster):
    """Check that all live members have the same accounts, and return them."""
    caught_up(cluster)
    held = [cluster.machines[id].accounts for id, engine in cluster.engines.items() if engine.state is not State.FAILED]
    assert all(one == held[0] for one in held), held
    return held[0]


def restart(cluster):
    cluster.stop_all()
    cluster.start_all()
    cluster.elect()
