"""The group's date: Unix time as clients see it. It is separate from the group's time, which measures TTLs."""

import pytest

from tenure._redis.codec import decode, encode
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver, StoreDriver

NOW_MS = 1_700_000_000_000
HOUR_MS = 3_600_000
ALL_KINDS = 15
DIGEST_BEFORE_THERE_WERE_DATES = 14118199126275201062  # computed by a build without date offsets


class Group:
    """A single-member group whose time is passed to each call."""

    def __init__(self, kinds: int = ALL_KINDS) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)
        self.host.agree(kinds)

    def call(self, *words: bytes, at_ms: int = NOW_MS) -> object:
        return decode(self.host.propose(encode(words), at_ms))

    def wall_clocks_say(self, ahead_ms: int, *, from_s: int = 0, to_s: int = 61) -> None:
        """Report the wall clock once a second, as a leader does."""
        for second in range(from_s, to_s):
            at_ms = NOW_MS + second * 1000
            self.host.follow_date(at_ms, at_ms + ahead_ms)

    def date_ms(self, at_ms: int) -> int:
        seconds, microseconds = self.call(b"TIME", at_ms=at_ms)
        return int(seconds) * 1000 + int(microseconds) // 1000


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, -HOUR_MS, 201])
def test_date_is_corrected_after_a_minute_of_wall_clock_skew(ahead_ms: int) -> None:
    group = Group()
    group.wall_clocks_say(ahead_ms, to_s=60)
    assert group.date_ms(NOW_MS + 60_000) == NOW_MS + 60_000
    group.wall_clocks_say(ahead_ms, from_s=60)
    assert group.date_ms(NOW_MS + 61_000) == NOW_MS + 61_000 + ahead_ms


@pytest.mark.parametrize("ahead_ms", [0, 200, -200])
def test_skew_up_to_200_ms_does_not_change_the_date(ahead_ms: int) -> None:
    group = Group()
    group.wall_clocks_say(ahead_ms, to_s=200)
    assert group.date_ms(NOW_MS + 200_000) == NOW_MS + 200_000


def test_intermittent_skew_does_not_change_the_date() -> None:
    """One correct reading restarts the one-minute timer."""
    group = Group()
    group.wall_clocks_say(HOUR_MS, to_s=40)
    group.wall_clocks_say(0, from_s=40, to_s=41)
    group.wall_clocks_say(HOUR_MS, from_s=41, to_s=81)
    assert group.date_ms(NOW_MS + 81_000) == NOW_MS + 81_000


def test_s09_date_offset_is_not_logged_until_all_members_support_it() -> None:
    group = Group(kinds=ALL_KINDS - 1)
    group.wall_clocks_say(HOUR_MS, to_s=300)
    assert group.date_ms(NOW_MS + 300_000) == NOW_MS + 300_000


def test_date_correction_does_not_affect_ttls() -> None:
    group = Group()
    group.call(b"SET", b"k", b"v", b"PX", b"100000")
    group.wall_clocks_say(HOUR_MS)
    assert group.call(b"PTTL", b"k", at_ms=NOW_MS + 61_000) == 39_000
    assert group.call(b"GET", b"k", at_ms=NOW_MS + 99_999) == b"v"
    assert group.call(b"GET", b"k", at_ms=NOW_MS + 100_000) is None


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, -HOUR_MS])
def test_absolute_timestamps_in_commands_use_the_corrected_date(ahead_ms: int) -> None:
    group = Group()
    group.wall_clocks_say(ahead_ms)
    at_ms = NOW_MS + 61_000
    end_ms = at_ms + ahead_ms + 5_000  # Unix time
    seconds = b"%d" % (end_ms // 1000)
    group.call(b"SET", b"a", b"v", b"PXAT", b"%d" % end_ms, at_ms=at_ms)
    group.call(b"SET", b"b", b"v", b"EXAT", seconds, at_ms=at_ms)
    for name, command in {b"c": b"PEXPIREAT", b"d": b"EXPIREAT"}.items():
        group.call(b"SET", name, b"v", at_ms=at_ms)
        group.call(command, name, seconds if command == b"EXPIREAT" else b"%d" % end_ms, at_ms=at_ms)
    payload = group.call(b"DUMP", b"a", at_ms=at_ms)
    assert isinstance(payload, bytes)
    group.call(b"RESTORE", b"e", b"%d" % end_ms, payload, b"ABSTTL", at_ms=at_ms)
    entry = group.call(b"XADD", b"stream", b"*", b"f", b"v", at_ms=at_ms)
    assert entry == b"%d-0" % (at_ms + ahead_ms)
    for name in (b"a", b"c", b"e"):
        assert group.call(b"PEXPIRETIME", name, at_ms=at_ms) == end_ms
    assert group.call(b"EXPIRETIME", b"b", at_ms=at_ms) == end_ms // 1000
    assert [group.call(b"GET", bytes([one]), at_ms=at_ms + 3_999) for one in b"abcde"] == [b"v"] * 5
    assert [group.call(b"GET", bytes([one]), at_ms=at_ms + 5_000) for one in b"abcde"] == [None] * 5


@pytest.mark.parametrize("offset_ms", [0, 1, -1, HOUR_MS, -50 * 365 * 24 * HOUR_MS])
def test_date_offset_is_replicated_by_entries_and_snapshots(offset_ms: int) -> None:
    leader, follower, newcomer = StoreDriver(), StoreDriver(), StoreDriver()
    leader.lead(1, 0)
    leader.begin_atomic_write(NOW_MS)
    leader.string(0, b"k", b"v")
    leader.date(offset_ms)
    entry = leader.entry()
    leader.logged(1)
    for store in (leader, follower):
        assert store.apply(1, 1, entry) == 0
    chunks = list(leader.dump())
    newcomer.load(chunks)
    assert follower.offset_ms == newcomer.offset_ms == offset_ms
    assert leader.digest == follower.digest == newcomer.digest
    # A zero offset uses the old snapshot format, which older builds can read.
    assert chunks[0][8] == (2 if offset_ms else 1)


def test_state_hash_without_a_date_offset_matches_older_builds() -> None:
    store = StoreDriver()
    store.lead(1, 0)
    store.begin_atomic_write(NOW_MS)
    store.string(0, b"k", b"v")
    entry = store.entry()
    store.logged(1)
    assert store.apply(1, 1, entry) == 0
    assert store.digest == DIGEST_BEFORE_THERE_WERE_DATES
