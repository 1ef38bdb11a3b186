"""Tests for a group's feature level, which limits the kinds of effect that its leader may write."""

import pytest

from tenure._redis.codec import encode
from tenure._store.driver import KINDS
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver
from tenure.engine._provisional_engine import ENDLESS_TRIAL_NS

NOW_MS = 1_700_000_000_000
DAY_MS = 86_400_000
OLDER, NEWER = 0, 15


class Group:
    def __init__(self, founders: int, *, all_heard: bool = True) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)
        self.now_ms = NOW_MS
        self.hears(founders, all_heard=all_heard)
        self.write()

    def write(self) -> None:
        self.host.propose(encode((b"INCR", b"n")), self.now_ms)

    def hears(self, kinds: int, *, after_ms: int = 0, all_heard: bool = True) -> None:
        self.now_ms += after_ms
        self.host.agree(kinds, all_heard=all_heard, trial_ms=DAY_MS, now_ms=self.now_ms)

    def moves_the_date(self) -> bool:
        """Return whether the leader writes a date offset, which needs level NEWER."""
        before = self.machine.version
        for second in (0, 61):
            self.host.follow_date(self.now_ms + second * 1000, 2 * self.now_ms)
        return self.machine.version > before


def test_new_group_records_its_feature_level_with_the_first_write():
    group = Group(NEWER)
    group.host.lead()
    group.hears(NEWER, all_heard=False)
    assert (group.machine.version, group.host.index) == (1, 1)
    assert group.moves_the_date()


def test_initial_feature_level_survives_losing_the_first_write():
    machine = KeyValueMachine()
    host = HostDriver(machine)
    host.agree(NEWER, trial_ms=DAY_MS)
    host.evaluate(encode((b"SET", b"a", b"1")), NOW_MS)
    host.log()
    host.lead()
    host.agree(NEWER, trial_ms=DAY_MS)
    host.propose(encode((b"SET", b"a", b"1")), NOW_MS)
    host.agree(NEWER, trial_ms=DAY_MS, now_ms=NOW_MS)
    assert machine.version == 1  # no upgrade trial was started


def test_new_group_needs_no_trial_once_its_unreachable_founder_has_reported():
    group = Group(NEWER, all_heard=False)
    group.write()
    group.host.lead()
    group.hears(NEWER, after_ms=2 * DAY_MS, all_heard=False)
    assert not group.moves_the_date()
    group.hears(NEWER)
    assert group.moves_the_date()


@pytest.mark.parametrize("was_unreachable", [False, True])
def test_older_founder_forces_an_upgrade_trial(was_unreachable):
    group = Group(NEWER, all_heard=False) if was_unreachable else Group(OLDER)
    group.hears(OLDER)
    group.hears(NEWER)
    group.hears(NEWER, after_ms=DAY_MS - 1)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=1)
    assert group.moves_the_date()


def test_member_that_a_command_runs_neither_begins_nor_ends_a_trial():
    def run_command() -> None:
        group.now_ms += 2 * DAY_MS
        group.host.agree(NEWER, trial_ms=ENDLESS_TRIAL_NS // 1_000_000, now_ms=group.now_ms)
        group.write()

    group = Group(OLDER)
    run_command()
    group.hears(NEWER, after_ms=2 * DAY_MS)
    assert not group.moves_the_date()
    run_command()
    assert not group.moves_the_date()


def test_jump_is_refused_until_the_level_allows_it():
    group = Group(NEWER)
    assert b"upgrade all members" in bytes(group.host.propose(encode((b"TENURE.JUMP", b"0")), NOW_MS))
    assert group.machine.version == 1
    group = Group(KINDS)
    group.host.propose(encode((b"TENURE.JUMP", b"0")), NOW_MS)
    assert group.machine.version == NOW_MS * 1000


def test_upgrade_trial_continues_across_leader_changes():
    group = Group(OLDER)
    group.hears(NEWER)
    for _ in range(4):
        group.write()
        group.host.lead()
        group.hears(NEWER, all_heard=False)
        group.hears(NEWER, after_ms=DAY_MS // 4)
    assert group.moves_the_date()


def test_upgrade_trial_cannot_start_or_end_while_a_member_is_unreachable():
    group = Group(OLDER)
    group.hears(NEWER, all_heard=False)
    group.hears(NEWER, after_ms=DAY_MS)
    group.hears(NEWER, after_ms=DAY_MS, all_heard=False)
    assert not group.moves_the_date()
    group.hears(NEWER)
    assert group.moves_the_date()


@pytest.mark.parametrize("founders", [OLDER, NEWER])
def test_older_member_lowers_the_feature_level_and_cancels_the_trial(founders):
    group = Group(founders)
    group.hears(NEWER)
    group.hears(OLDER, after_ms=DAY_MS // 2, all_heard=False)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=DAY_MS)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=DAY_MS)
    assert group.moves_the_date()


def test_upgrade_trial_is_logged_with_the_next_write_or_after_a_minute():
    busy, idle = Group(OLDER), Group(OLDER)
    state = (idle.machine.version, idle.machine.state_hash)
    for group in (busy, idle):
        group.hears(NEWER)
        group.hears(NEWER, after_ms=59_999)
    assert (idle.machine.version, idle.machine.state_hash) == state
    busy.write()
    busy.write()
    idle.hears(NEWER, after_ms=1)
    assert (busy.machine.version, idle.machine.version) == (3, 2)
    for group in (busy, idle):
        group.host.lead()
        group.hears(NEWER, after_ms=DAY_MS - 59_999)
        assert group.moves_the_date()
