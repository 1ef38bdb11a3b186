"""Importing from a replica that may lag behind its primary."""

import os
import signal

import pytest
from tests.harness.progress_notes import Notes
from tests.harness.waiting import wait_until

from tenure.migration import copying
from tenure.migration.report import Report

from .imports import copy, follow


@pytest.fixture
def primary(start):
    primary = start("redis-server", "--repl-ping-replica-period", "1")
    primary("SET stock old")
    return primary


@pytest.fixture
def replica(start, primary):
    replica = start("redis-server", "--replicaof", "127.0.0.1", str(primary.port))
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    return replica


def cut_off(primary, replica):
    """Break the link, and make a write that the replica misses."""
    primary("CONFIG SET maxclients 1")  # the test's own connection takes the only slot
    primary("CLIENT KILL TYPE replica")
    primary("SET stock new")
    wait_until(lambda: replica.info("replication")["master_link_status"] == "down")


class Reacting(Notes):
    """Calls `react` at the first note that contains `text`."""

    def __init__(self, text, react):
        self.text, self.steps = text, [react]

    def note(self, message):
        if self.text in message and self.steps:
            self.steps.pop()()


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(
    ("promoted", "stock"), [(False, b"new"), (True, b"old")], ids=["link repaired", "replica promoted"]
)
def test_switchover_waits_while_the_replication_link_is_down(primary, replica, member, promoted, stock):
    def mend():
        return replica("REPLICAOF NO ONE") if promoted else primary("CONFIG SET maxclients 100")

    notes = Reacting("has lost its primary", mend)
    assert follow(replica, member, lambda: cut_off(primary, replica), notes) == Report(1)
    assert (notes.steps, member("GET stock")) == ([], stock)


@pytest.mark.long
def test_switchover_waits_while_the_primary_is_unresponsive(primary, replica, member):
    process = primary.info("server")["process_id"]

    def fall_silent():
        os.kill(process, signal.SIGSTOP)
        os.waitid(os.P_PID, process, os.WSTOPPED | os.WNOWAIT)

    notes = Reacting("on hold until the replica hears", lambda: os.kill(process, signal.SIGCONT))
    assert follow(replica, member, fall_silent, notes) == Report(1)
    assert notes.steps == []


def test_copy_from_a_disconnected_replica_is_reported_as_incomplete(primary, replica, member):
    assert copy(replica.url, member) == Report(1)
    cut_off(primary, replica)
    (reason,) = copy(replica.url, member).refused.values()
    assert f"has not heard from its primary 127.0.0.1:{primary.port}" in reason


@pytest.mark.long
def test_copy_reports_an_unresponsive_primary(primary, replica, member, monkeypatch):
    primary("CONFIG SET repl-ping-replica-period 100000")
    primary("SET stock new")
    wait_until(lambda: replica("GET stock") == b"new")
    monkeypatch.setattr(copying, "PRIMARY_WAIT_S", 0.3)
    assert list(copy(replica.url, member).refused) == ["the primary's latest writes"]
