"""Which keys an import compares, when it does so, and which it then suspects. The servers are simulated."""

from types import SimpleNamespace

import pytest

pytest.importorskip("redis")

from tenure.migration import comparison as module
from tenure.migration.comparison import RESWEEP_DELAY_S, Comparison
from tenure.migration.connection import Interrupted
from tenure.migration.copying import Copier
from tenure.migration.early_ttls import EarlyTtls
from tenure.migration.held_ttls import HOLD_OFFSET_MS
from tenure.migration.parts import PART_BYTES
from tenure.migration.server import Server
from tenure.migration.unfinished import CHECKPOINT_KEY
from tenure.migration.values import Collection

HELD_S = HOLD_OFFSET_MS // 1000


class Import:
    """Drives a `Comparison` as an import does. Both servers begin with the keys "a" and "1:a"."""

    def __init__(self, world, *, check=True, exact=True):
        self.world, self.replay, target = world, SimpleNamespace(exact=exact), Server(world.target.url)
        target.holds_ttls = True
        copier = Copier(target, drop_field_ttls=True)
        self.comparison = Comparison(
            Server(world.source.url), copier, self.replay, EarlyTtls(target), world, check=check
        )
        for host in (world.source, world.target):
            host.set("a")
            host.set("a", database=1)

    def work(self, seconds=0):
        """Let time pass, and then do what is due. Returns the suspects."""
        self.world.pass_time(seconds)
        self.comparison.note([])
        while self.comparison.has_work:
            self.world.pass_time(0.001)
            self.comparison.advance()
        return self.suspects()

    def write(self, key, value="2", database=0):
        """Write to the source, and lose the write on its way to the target."""
        self.world.source.set(key, value, database=database)
        self.comparison.note([[b"SET", key.encode(), b""]])

    def finish(self):
        self.comparison.finish()
        return self.suspects()

    def suspects(self):
        return sorted(f"{database}:{key.decode()}".removeprefix("0:") for database, key in self.comparison.suspects)


@pytest.fixture
def swept(world):
    """An import that has compared all keys once."""
    run = Import(world)
    assert run.work() == []
    return run


def test_sweep_suspects_keys_that_differ_or_are_on_one_side_only(world, source, target):
    run, source.databases, target.databases = Import(world), 8, 4
    target.set("a", "other", database=1)
    source.set("missing")
    source.set("far", database=5)
    source.set("expiring in the source", ttl_s=1)
    target.set("surplus")
    target.set("expiring in the target", ttl_s=1)
    target.set(CHECKPOINT_KEY.decode())
    source.set("hash", Collection("hash", [b"f", b"1"], {b"f": world.now_ms() + 60_000}))
    target.set("hash", Collection("hash", [b"f", b"1"]))  # as with --drop-field-ttls
    assert run.work() == run.finish() == ["1:a", "5:far", "missing", "surplus"]
    assert (source.dumps("a"), world.notes) == (2, [])


def test_key_in_a_database_that_the_source_lacks_is_suspected(world, source, target):
    run, source.databases = Import(world), 4
    target.set("far", database=5)
    assert run.work() == ["5:far"]


@pytest.mark.parametrize(("check", "exact"), [(True, True), (False, False), (False, True)])
def test_keys_are_read_unless_the_check_is_off_and_the_copy_is_exact(world, source, target, check, exact):
    run = Import(world, check=check, exact=exact)
    target.damage("a", "other")
    source.set("missing")
    for host in (source, target):
        host.set("lasting", ttl_s=1000 + (host is target) * HELD_S)
    assert run.work() == (["a", "missing"] if check or not exact else [])
    assert (target.expiry_s("lasting"), source.dumps("lasting")) == (1000, check or not exact)
    assert ((b"SCAN", b"0", b"COUNT", b"500") in source.received) == (check or not exact)


def test_changed_key_is_compared_in_every_database_once_it_has_rested(swept, source, target):
    swept.write("a", database=1)
    swept.write("new", database=2)
    assert (swept.work(1.45), swept.work(0.1)) == ([], ["1:a", "2:new"])
    target.set("a", "2", database=1)
    target.set("own", database=3)
    assert (swept.work(0), swept.work(1.55)) == (["1:a", "2:new"], ["2:new", "3:own"])
    reads = len(source.received)
    assert (swept.work(10), swept.finish(), len(source.received)) == (["2:new", "3:own"], ["2:new", "3:own"], reads)


def test_key_that_keeps_changing_waits_for_the_switch_and_delays_no_other(swept, source):
    swept.write("busy")
    swept.write("a")
    for _ in range(5):
        swept.work(0.9)
        swept.write("busy")
    assert (swept.suspects(), source.dumps("busy"), swept.finish()) == (["a"], 0, ["a", "busy"])


def test_many_changed_keys_are_compared_in_batches(swept, monkeypatch):
    monkeypatch.setattr(module, "BATCH_KEYS", 2)
    for key in "bcdefgh":
        swept.write(key)
    swept.world.pass_time(2)
    swept.comparison.advance()
    assert (swept.suspects(), swept.finish()) == (["b", "c"], list("bcdefgh"))


@pytest.mark.parametrize(("size", "is_read_early"), [(PART_BYTES, True), (PART_BYTES + 1, False)])
def test_large_key_is_read_again_only_at_the_switch(world, source, target, size, is_read_early):
    run = Import(world)
    for host in (source, target):
        host.set("large", "x" * size)
    run.work()
    run.write("large")
    run.work(2)
    assert (source.dumps("large") > 1, run.finish()) == (is_read_early, ["large"])
    reads = source.dumps("large")
    assert (run.finish(), source.dumps("large")) == (["large"], reads)


def test_switch_notices_the_latest_write_to_the_target_but_not_the_checkpoint(swept, target):
    target.delays_notifications = True
    target.set("a", "other")
    target.set(CHECKPOINT_KEY.decode())
    assert swept.finish() == ["a"]


def test_released_ttl_does_not_count_as_a_change(world, source, target):
    run, target.delays_notifications = Import(world), True
    for host in (source, target):
        host.set("lasting", ttl_s=1000 + (host is target) * HELD_S)
    assert (run.work(), run.finish(), source.dumps("lasting")) == ([], [], 1)


def test_write_to_the_target_between_two_batches_of_a_sweep_is_noticed(world, source, target):
    run = Import(world)
    for host in (source, target):
        host.set("a", ttl_s=1000 + (host is target) * HELD_S, database=1)
    run.comparison.advance()
    run.comparison.advance()
    target.set("a", "other")  # the next batch releases the TTL of a key with the same name
    assert (run.work(), run.work(2)) == ([], ["a"])


INVALIDATIONS = {
    "flush": lambda run: run.comparison.note([[b"FLUSHDB"]]),
    "swap": lambda run: run.comparison.note([[b"swapdb", b"0", b"1"]]),
    "broken watch": lambda run: run.world.target.disconnect() or run.comparison.note([]),
}


@pytest.mark.parametrize("cause", INVALIDATIONS)
def test_unknown_changes_lead_to_a_new_sweep_after_a_delay(swept, world, target, cause):
    swept.write("b")
    assert swept.work(2) == ["b"]
    target.damage("b", "2")
    target.damage("a", "other")
    INVALIDATIONS[cause](swept)
    assert (swept.replay.exact, world.count("all keys will be compared again")) == (cause != "swap", 1)
    assert (swept.work(RESWEEP_DELAY_S - 1), swept.work(1)) == (["b"], ["a"])
    assert world.count("all keys have been compared again") == 1
    assert sum(one.is_tracking for one in target.connections) == 1


def test_repeated_unknown_changes_put_off_the_sweep_but_not_the_switch(swept, world, target):
    target.damage("a", "other")
    for _ in range(3):
        INVALIDATIONS["flush"](swept)
        swept.write("b")
        assert swept.work(RESWEEP_DELAY_S - 10) == []
    assert (world.count("will be compared again"), swept.finish()) == (1, ["a", "b"])
    assert any(one.is_tracking for one in target.connections)


def test_unknown_changes_do_not_put_off_the_first_sweep(world, target):
    run = Import(world)
    target.damage("a", "other")
    INVALIDATIONS["flush"](run)
    assert (run.work(), world.notes) == (["a"], [])


def test_switch_compares_all_keys_if_the_watch_breaks_meanwhile(swept, world, target):
    swept.write("b")
    target.damage("a", "other")
    world.when("comparing the latest writes", target.disconnect)
    assert swept.finish() == ["a", "b"]


@pytest.mark.parametrize("cause", ["is a writable replica", "rejected CLIENT TRACKING"])
def test_each_switch_compares_all_keys_if_changes_cannot_be_seen(world, source, target, cause):
    if "replica" in cause:
        source.info["slave_read_only"] = 0
    else:
        target.errors["CLIENT"] = "NOPERM"
    run = Import(world)
    source.damage("a", "other")
    assert (run.work(), run.work(2 * RESWEEP_DELAY_S), run.finish()) == ([], [], ["a"])
    source.damage("a", None)
    target.damage("a", None)
    assert (run.finish(), world.count(cause)) == ([], 1)


def test_read_only_replica_is_compared_before_the_switch(world, source):
    source.info["slave_read_only"] = 1
    run = Import(world)
    source.damage("a", "other")
    assert run.work() == ["a"]


def test_unreachable_target_is_not_taken_for_one_without_tracking(world, monkeypatch):
    def refuse(url):
        raise Interrupted("connection refused")

    monkeypatch.setattr(module, "KeyWatch", refuse)
    with pytest.raises(Interrupted):
        Import(world).work()


@pytest.mark.parametrize(("stall_s", "is_exact"), [(100, True), (205, False)])
def test_key_that_may_have_expired_during_a_stall_is_compared_again(world, source, target, stall_s, is_exact):
    run = Import(world, check=False)
    source.set("session", ttl_s=280)
    target.set("session", ttl_s=200 + HELD_S)
    run.work()
    run.work(stall_s)
    assert (run.replay.exact, run.finish()) == (is_exact, [] if is_exact else ["session"])
