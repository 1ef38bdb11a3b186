"""Mixed versions: a change is written only when all members know it, and an unknown one stops a member by name."""

from __future__ import annotations

import dataclasses
import logging
import time

import pytest

from tenure._redis.codec import encode
from tenure._storage.inspection import LogReader
from tenure._storage.wal import WriteAheadLog
from tenure._store.machine import KeyValueMachine
from tenure.engine import State
from tenure.errors import MemberFailed

from .cluster import CLUSTER_ID, FAST

LATER_KIND = b"\x01\x01\x7f\x00\x03key"  # of an effect that this build does not know
KEY = b"a key that is too long to be written twice"
TWO_FIELDS = encode((b"HSET", KEY, b"one", b"1", b"two", b"2"))


def entries(folder):
    with LogReader(folder) as reader:
        groups, _ = reader.recover()
    return groups[0].entries


@pytest.mark.parametrize("trial_s", [0.5, 3600.0])
def test_a_new_kind_of_change_is_written_when_all_have_known_it_for_long_enough(clusters, trial_s):
    """Fails when it is never written, or while a member may still go back to the former version."""
    made = clusters(3, machine=KeyValueMachine, config=dataclasses.replace(FAST, upgrade_trial_s=trial_s))
    leader = made.leader()
    leader.propose(TWO_FIELDS, timeout=10)
    time.sleep(1.5)
    leader.propose(encode((b"DEL", KEY)), timeout=10)
    leader.propose(TWO_FIELDS, timeout=10)
    id = leader.member_id
    made.close()
    keys = [entry.data.count(KEY) for entry in entries(made.folder / str(id)) if b"one" in entry.data]
    assert keys == ([2, 1] if trial_s < 1 else [2, 2])


def test_a_log_of_a_newer_version_stops_the_member_and_is_left_whole(clusters, caplog):
    """Fails when an unknown change is skipped, or is reported as lack of memory."""
    made = clusters(1, machine=KeyValueMachine)
    made.leader().propose(TWO_FIELDS, timeout=10)
    made.close()
    with WriteAheadLog(made.folder / "1", CLUSTER_ID, 1) as log:
        group = log.recovered()[0]
        log.add(0, entries=[(group.hard.term, group.entries[-1].index + 1, LATER_KIND)])
        log.flush()
    caplog.set_level(logging.ERROR, "tenure.engine")
    engine = made.start(1)
    end = time.monotonic() + 10
    while engine.state is not State.FAILED or not caplog.records:
        assert time.monotonic() < end, "the member went on"
        time.sleep(0.01)
    with pytest.raises(MemberFailed, match="start it with a newer version") as caught:
        engine.linearizable_read(timeout=5)
    assert caught.value.cause == engine.status().failure == "newer_format"
    assert "newer version" in caplog.records[0].message
    made.close()
    assert LATER_KIND in [entry.data for entry in entries(made.folder / "1")]
