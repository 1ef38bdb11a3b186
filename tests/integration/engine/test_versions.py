"""Mixed versions: a new log format is used only once all members support it; an unknown one stops a member."""

import dataclasses
import logging
import time

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.timing import SHORT_PROMISES, STABLE
from tests.harness.waiting import wait_until

from tenure._redis.codec import encode
from tenure._storage.inspection import LogReader
from tenure._storage.wal import WriteAheadLog
from tenure._store.machine import KeyValueMachine
from tenure.engine import State
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.errors import MemberFailed

IDENTITY = cluster_uuid(CLUSTER_ID).bytes
LATER_KIND = b"\x01\x01\x7f\x00\x03key"  # an effect type unknown to this build
SET_BY_OLDER_BUILD = b"\x01\x01\x03\x00\x03old\x00\x01x"
KEY = b"a key that is too long to be written twice"
TWO_FIELDS = encode((b"HSET", KEY, b"one", b"1", b"two", b"2"))


def entries(folder):
    with LogReader(folder) as reader:
        groups, _ = reader.recover()
    return groups[0].entries


def write_and_see_new_kind(made):
    """Write two fields and close the cluster. Returns whether the log has them in the newer, shorter form."""
    leader = made.engines[made.elect()]
    leader.propose(encode((b"DEL", KEY)))
    leader.propose(TWO_FIELDS)
    id = leader.member_id
    made.stop_all()
    return [entry.data.count(KEY) for entry in entries(made.directory / str(id)) if b"one" in entry.data][-1] == 1


def upgraded(clusters, trial_s):
    """A single-member group last led by a build without feature levels."""
    made = clusters(1, machine=KeyValueMachine, config=dataclasses.replace(STABLE, upgrade_trial_s=trial_s))
    made.stop_all()
    lead_as_older_build(made)
    return made


def lead_as_older_build(made):
    with WriteAheadLog(made.directory / "1", IDENTITY, 1) as log:
        group = log.recovered()[0]
        term, index = group.hard.term + 1, group.entries[-1].index + 1
        log.add(0, hard=(term, 1, index, *group.hard[3:]), entries=[(term, index, SET_BY_OLDER_BUILD)])
        log.flush()


def test_new_group_starts_at_the_current_feature_level_and_keeps_it(clusters):
    """No upgrade trial is needed. Restarts and absent members do not lower the level."""
    made = clusters(3, machine=KeyValueMachine, config=SHORT_PROMISES)
    assert write_and_see_new_kind(made)
    made.start(1)
    made.start(2)
    assert write_and_see_new_kind(made)


def test_write_before_the_leaders_first_tick_starts_no_upgrade_trial(clusters):
    """The leader must not wait for a tick to record the founders' versions."""
    config = dataclasses.replace(STABLE, tick_s=1.0, heartbeat_s=1.0)
    assert write_and_see_new_kind(clusters(3, machine=KeyValueMachine, config=config))


def test_new_leader_raises_the_feature_level_at_once_if_there_is_no_trial(clusters):
    made = upgraded(clusters, 1e-6)
    made.start(1)
    assert write_and_see_new_kind(made)


def test_upgrade_trial_continues_across_restarts(clusters):
    """A restart must not reset the trial, and downgrading must stay possible until it ends."""
    made = upgraded(clusters, 1.5)
    began = time.monotonic()

    def has_ended():
        made.start(1)
        return write_and_see_new_kind(made)

    wait_until(has_ended, "the trial ends")
    assert time.monotonic() - began > 1.4


def test_upgrade_trial_restarts_after_an_older_build_was_leader(clusters):
    """Time spent downgraded must not count towards the trial."""
    made = upgraded(clusters, 1.5)
    made.start(1)
    write_and_see_new_kind(made)
    lead_as_older_build(made)
    time.sleep(1.6)
    began = time.monotonic()
    made.start(1)
    assert not write_and_see_new_kind(made) or time.monotonic() - began > 1.4


def test_newer_log_format_stops_the_member_and_leaves_the_log_intact(clusters, caplog):
    """An unknown effect must not be skipped or reported as out of memory."""
    made = clusters(1, machine=KeyValueMachine)
    made.leading_engine().propose(TWO_FIELDS)
    made.stop_all()
    with WriteAheadLog(made.directory / "1", IDENTITY, 1) as log:
        group = log.recovered()[0]
        log.add(0, entries=[(group.hard.term, group.entries[-1].index + 1, LATER_KIND)])
        log.flush()
    caplog.set_level(logging.ERROR, "tenure.engine")
    engine = made.start(1)
    wait_until(lambda: engine.state is State.FAILED and caplog.records, "the member stops")
    with pytest.raises(MemberFailed, match="start the member with a newer version") as caught:
        engine.linearizable_read()
    assert caught.value.cause == engine.status().failure == "newer_format"
    assert "newer version" in caplog.records[0].message
    made.stop_all()
    assert LATER_KIND in [entry.data for entry in entries(made.directory / "1")]
