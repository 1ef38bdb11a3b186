"""The level of a group: which kinds of effects its leader writes, and when that changes."""

from __future__ import annotations

import pytest

from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver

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
        """Whether it writes the newest kind of effect."""
        before = self.machine.version
        for second in (0, 61):
            self.host.follow_date(self.now_ms + second * 1000, 2 * self.now_ms)
        return self.machine.version > before


def test_a_new_group_has_its_level_without_an_entry_or_a_version_of_its_own():
    group = Group(NEWER)
    group.host.lead()
    group.hears(NEWER, all_heard=False)
    assert (group.machine.version, group.host.index) == (1, 1)
    assert group.moves_the_date()


def test_a_first_write_that_is_lost_with_its_leader_does_not_take_the_level_along():
    machine = KeyValueMachine()
    host = HostDriver(machine)
    host.agree(NEWER, trial_ms=DAY_MS)
    host.evaluate(encode((b"SET", b"a", b"1")), NOW_MS)
    host.log()
    host.lead()
    host.agree(NEWER, trial_ms=DAY_MS)
    host.propose(encode((b"SET", b"a", b"1")), NOW_MS)
    host.agree(NEWER, trial_ms=DAY_MS, now_ms=NOW_MS)
    assert machine.version == 1  # no trial was begun


@pytest.mark.parametrize(("founders", "all_heard"), [(OLDER, True), (NEWER, False)])
def test_a_founder_that_is_older_or_silent_makes_a_trial_necessary(founders, all_heard):
    group = Group(founders, all_heard=all_heard)
    group.hears(NEWER)
    group.hears(NEWER, after_ms=DAY_MS - 1)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=1)
    assert group.moves_the_date()


def test_each_leader_continues_the_trial():
    group = Group(OLDER)
    group.hears(NEWER)
    for _ in range(4):
        group.write()
        group.host.lead()
        group.hears(NEWER, all_heard=False)
        group.hears(NEWER, after_ms=DAY_MS // 4)
    assert group.moves_the_date()


def test_a_trial_neither_begins_nor_ends_while_a_member_is_silent():
    group = Group(OLDER)
    group.hears(NEWER, all_heard=False)
    group.hears(NEWER, after_ms=DAY_MS)
    group.hears(NEWER, after_ms=DAY_MS, all_heard=False)
    assert not group.moves_the_date()
    group.hears(NEWER)
    assert group.moves_the_date()


@pytest.mark.parametrize("founders", [OLDER, NEWER])
def test_an_older_member_lowers_the_level_and_ends_a_trial(founders):
    group = Group(founders)
    group.hears(NEWER)
    group.hears(OLDER, after_ms=DAY_MS // 2, all_heard=False)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=DAY_MS)
    assert not group.moves_the_date()
    group.hears(NEWER, after_ms=DAY_MS)
    assert group.moves_the_date()


def test_the_trial_is_recorded_with_the_next_write_or_after_an_idle_minute():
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
