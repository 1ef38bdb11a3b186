"""When an import that replays Redis's writes resumes, starts over, switches, or gives up. The servers are simulated."""

import pytest

pytest.importorskip("redis")

from tenure.migration.connection import RETRY_S, Interrupted
from tenure.migration.held_ttls import HOLD_OFFSET_MS
from tenure.migration.report import MigrationError, NothingFound, Report
from tenure.migration.unfinished import CHECKPOINT_KEY, STILL_WRITING_MESSAGE
from tenure.migration.values import Collection

from .simulated_servers import Killed

LIBRARY = b"#!lua name=shop\nreturn 1"
LAST_WRITES = "the source's last writes"
CACHED_RESULT = "tenure:cached:price"


@pytest.fixture(autouse=True)
def stock(source):
    source.set("a")


@pytest.mark.parametrize("check", [True, False])
def test_target_gets_the_dump_and_each_later_write_once(world, source, target, check):
    source.libraries = [LIBRARY]
    source.set("gone")
    source.set("b", database=3)
    world.when("receiving the dump", source.do, "INCR", "b", database=3)
    world.at(1, source.do, "INCR", "a")
    world.at(2.99, source.do, "DEL", "gone")
    assert world.follow(check=check) == Report(copied=2)
    assert (target.contents(), target.libraries, target.checkpoint) == ({"a": "2", "3:b": "2"}, [LIBRARY], None)
    assert (world.count("copied again"), world.count("has no keys"), source.dumps("b") > 0) == (0, 0, check)
    assert 3.5 < world.now_s < 4.5
    assert not source.connections | target.connections


def test_import_has_caught_up_only_once_it_has_applied_and_compared_everything(world, source, target):
    seen, source.lag_s = [], 1
    world.when("receiving the dump", source.set, "b")
    world.when("caught up", lambda: seen.append((target.contents(), source.dumps("a"))))
    world.follow()
    assert seen == [({"a": "1", "b": "1"}, 1)]


def test_operator_and_source_are_told_how_far_the_import_is(world, source):
    acknowledged = []
    world.at(0.5, source.set, "b")
    world.at(1.5, setattr, source, "lag_s", 1)
    world.at(1.6, source.set, "c")
    world.at(2, lambda: acknowledged.extend(getattr(one, "applied_offset", 0) for one in source.connections))
    world.follow()
    lines = [line.removeprefix("following: ") for line in world.activities if line.startswith("following")]
    assert lines[:2] == ["0 writes, 0 bytes behind", "1 writes, 0 bytes behind"]
    assert (len(lines), max(acknowledged)) == (3, 2)


@pytest.mark.parametrize(
    ("is_tenure", "groups", "checkpoint", "is_replayed"),
    [(False, 1, None, True), (True, 1, None, False), (False, 2, None, False), (False, 1, b"mirror id:run-1", False)],
)
def test_writes_are_replayed_only_from_redis_into_one_group(
    world, source, target, is_tenure, groups, checkpoint, is_replayed
):
    source.is_tenure, target.groups, target.versions = is_tenure, groups, [1] * groups
    if checkpoint:
        target.do("SET", CHECKPOINT_KEY, checkpoint)
    world.at(1, source.do, "INCR", "a")
    assert world.follow() == Report(copied=1)
    assert (target.contents(), (b"INCR", b"a") in target.received) == ({"a": "2"}, is_replayed)


def test_replay_cannot_skip_a_database(world, target):
    with pytest.raises(MigrationError, match="leave out --skip-database"):
        world.follow(skip_databases=[1])
    assert target.keys == {}


def test_cached_results_are_left_out(world, source, target):
    source.set(CACHED_RESULT)
    source.set("b", database=1)
    assert world.follow() == Report(copied=2)
    assert (target.contents(), world.count("the results of `cached`")) == ({"a": "1", "1:b": "1"}, 1)


@pytest.mark.parametrize("is_dropped", [False, True])
def test_field_ttls_are_copied_unless_dropped(world, source, target, is_dropped):
    source.set("h", value := Collection("hash", [b"f", b"1"], {b"f": world.now_ms() + 60_000}))
    assert world.follow(drop_field_ttls=is_dropped) == Report(copied=2)
    assert target.contents()["h"] == (Collection("hash", [b"f", b"1"]) if is_dropped else value)
    assert world.count("0 keys copied again") == (not is_dropped)  # a field may have expired too early


# ------------------------------------------------------------------------------------------------------------- starting


@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("is_late", [False, True])
def test_target_with_keys_of_its_own_is_refused_and_kept(world, target, replace, is_late):
    if is_late:
        world.when("receiving the dump", target.set, "own", database=2)
    else:
        target.set("own", database=2)
    with pytest.raises(MigrationError, match="needs an empty target, but redis://target has 1 keys"):
        world.follow(replace=replace)
    assert (target.contents(), target.checkpoint) == ({"2:own": "1"}, None)
    assert ("receiving the dump" in world.activities) == is_late


@pytest.mark.parametrize(
    ("setting", "value", "cause"),
    [
        ("redis_version", "6.2.0", "older than Redis 7.0"),
        ("groups", 2, "part of a Redis Cluster"),
        ("errors", {"SCAN": "NOPERM"}, "rejected SCAN"),
        ("errors", {"DUMP": "NOPERM"}, "rejected DUMP"),
        ("keys", {(0, CHECKPOINT_KEY): (b"copying", None)}, "itself incomplete"),
        ("is_up", False, "connection refused"),
    ],
)
def test_unsuitable_source_is_refused_at_once(world, source, target, setting, value, cause):
    setattr(source, setting, value)
    with pytest.raises(MigrationError, match=cause):
        world.follow()
    assert (target.keys, world.now_s < 1) == ({}, True)


@pytest.mark.parametrize("sign", ["nothing", "option", "write", "library", "key in the dump"])
def test_empty_source_is_an_error_unless_it_shows_a_sign_of_life(world, source, target, sign):
    if sign == "key in the dump":
        source.set("a", ttl_s=1)
    else:
        source.do("FLUSHALL")
    source.libraries = [LIBRARY] * (sign == "library")
    if sign == "write":
        world.at(1, source.set, "b", ttl_s=1)
    if sign == "nothing":
        with pytest.raises(NothingFound):
            world.follow()
    else:
        assert world.follow(allow_empty=sign == "option") == Report()
    assert (target.keys, world.count("has no keys yet")) == ({}, sign in ("nothing", "option", "write"))


# ------------------------------------------------------------------------------------------------------------- resuming

MISHAPS = {
    "nothing": lambda source: None,
    "backlog lost": lambda source: source.lose_backlog(),
    "restart": lambda source: source.restart(a="3"),
    "empty restart": lambda source: source.restart(),
}


@pytest.mark.parametrize(
    ("mishap", "options", "error", "contents"),
    [
        ("nothing", {}, None, {"a": "3"}),
        ("nothing", {"replace": True}, None, {"a": "3"}),
        ("backlog lost", {}, "no longer has the writes", {"a": "2", "b": "1"}),
        ("backlog lost", {"replace": True}, None, {"a": "3"}),
        ("restart", {}, "no longer has the writes", {"a": "2", "b": "1"}),
        ("restart", {"replace": True}, None, {"a": "3"}),
        ("empty restart", {"allow_empty": True}, "no longer has the writes", {"a": "2", "b": "1"}),
        ("empty restart", {"replace": True}, "the only copy", {"a": "2", "b": "1"}),
        ("empty restart", {"replace": True, "allow_empty": True}, None, {}),
    ],
)
def test_second_run_continues_or_needs_replace(world, source, target, mishap, options, error, contents):
    source.set("b")
    world.at(0.5, source.do, "INCR", "a")
    world.follow_until_killed()
    source.do("INCR", "a")
    source.do("DEL", "b")
    MISHAPS[mishap](source)
    if error:
        with pytest.raises(MigrationError, match=error):
            world.follow(**options)
    else:
        assert world.follow(**options) == Report(copied=len(contents))
    assert (target.contents(), target.checkpoint is None) == (contents, error is None)
    assert world.count("continuing at replication offset 3") == (mishap == "nothing")


@pytest.mark.parametrize(("kept", "cause"), [({}, "no client has written"), ({"a": "1"}, "the only copy")])
def test_empty_source_replaces_only_a_target_that_has_nothing_to_lose(world, source, target, kept, cause):
    source.restart(**kept)
    world.follow_until_killed()
    source.restart()
    with pytest.raises(NothingFound, match=cause):
        world.follow(replace=True)
    assert target.contents() == kept


def test_second_run_repairs_what_the_target_had_rejected_in_the_first(world, source, target):
    target.errors["INCR"] = "ERR unknown command"
    world.at(0.5, source.do, "INCR", "a")
    world.follow_until_killed()
    assert (world.follow(check=False), target.contents()) == (Report(copied=1), {"a": "2"})


def test_unfinished_first_copy_is_started_over_only_with_replace(world, source, target):
    world.when("copying", world.kill)
    with pytest.raises(Killed):
        world.follow()
    target.set("copied")
    with pytest.raises(MigrationError, match="has not finished its first copy"):
        world.follow()
    assert target.contents() == {"copied": "1"}
    assert (world.follow(replace=True), target.contents()) == (Report(copied=1), {"a": "1"})


@pytest.mark.parametrize("is_second_run", [False, True])
@pytest.mark.parametrize("contents", [{}, {"a": "old"}])
def test_running_import_never_starts_over(world, source, target, is_second_run, contents):
    if is_second_run:
        world.follow_until_killed()
    world.at(2, source.restart, **contents)
    with pytest.raises(MigrationError, match="keep the target's data"):
        world.follow(replace=True, allow_empty=True)
    assert (target.contents(), world.count("first copy")) == ({"a": "1"}, 1)


def test_writes_that_have_arrived_are_applied_although_the_source_has_lost_them(world, source, target):
    for key in "bcdef":
        world.when("catching up", source.set, key)
    world.when("catching up", source.restart)
    with pytest.raises(MigrationError, match="keep the target's data"):
        world.follow()
    assert sorted(target.contents()) == list("abcdef")


def test_broken_link_loses_and_repeats_no_write(world, source, target):
    for at_s in (1, 2):
        world.at(at_s, source.stop)
        world.at(at_s, source.do, "INCR", "a")
        world.at(at_s + 0.1, source.start)
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "3"})
    assert (world.count("; reconnecting"), world.count("copied again")) == (2, 0)


def test_source_that_is_lost_during_the_first_copy_is_an_error(world, source, target):
    world.when("waiting for the source", source.stop)
    with pytest.raises(Interrupted):
        world.follow()
    assert world.count("reconnecting") == 0


@pytest.mark.parametrize(("switch_s", "ends_s"), [(3, 2 + RETRY_S), (50, 50)])
def test_lost_source_is_given_up_only_after_a_wait_and_on_request(world, source, target, switch_s, ends_s):
    world.switch_s, target.errors["INCR"] = switch_s, "ERR unknown command"
    source.set("session", ttl_s=100)
    world.at(1.9, source.do, "INCR", "a")
    for key in "bcd":
        world.at(2, source.set, key)
    world.at(2, source.stop)
    report = world.follow()
    assert (report.copied, list(report.refused)) == (5, [LAST_WRITES, "the effects of INCR commands"])
    assert report.refused["the effects of INCR commands"] == "ERR unknown command"
    assert (target.expiry_s("session"), target.checkpoint, world.count("; reconnecting")) == (100, None, 1)
    assert ends_s <= world.now_s < ends_s + 1


def test_wait_for_a_lost_source_begins_again_with_each_outage(world, source):
    world.at(1, source.stop)
    world.at(20, source.start)
    world.when("waiting for the writers", source.stop)
    world.at(45, source.start)
    assert world.follow() == Report(copied=1)


def test_second_run_can_give_up_a_source_that_it_has_never_reached(world, source, target):
    world.follow_until_killed()
    source.stop()
    assert (list(world.follow().refused), target.contents()) == ([LAST_WRITES], {"a": "1"})


# ----------------------------------------------------------------------------------------------------------------- TTLs


@pytest.mark.parametrize(("source_ms", "target_ms"), [(0, 0), (60_000, 0), (0, -60_000), (-20_000, 50_000)])
def test_ttls_end_at_the_same_instant_whatever_the_clocks_say(world, source, target, source_ms, target_ms):
    source.skew_ms, target.skew_ms = source_ms, target_ms
    source.set("dumped", ttl_s=100)
    world.at(1, source.set, "replayed", ttl_s=100)
    world.at(1, source.set, "long", ttl_s=1000)
    assert world.follow() == Report(copied=4)
    assert [target.expiry_s(key) for key in ("dumped", "replayed", "long")] == [100, 101, 1001]


def test_key_does_not_expire_in_the_target_while_its_renewal_is_on_the_way(world, source, target):
    source.lag_s, expiries = 1, []
    source.set("session", ttl_s=1)
    world.at(0.9, source.do, "PEXPIREAT", "session", str(world.now_ms() + 100_000))
    world.at(1.5, lambda: expiries.append(target.expiry_s("session")))
    assert (world.follow(), target.expiry_s("session")) == (Report(copied=2), 100)
    assert (expiries, world.count("copied again")) == ([1 + HOLD_OFFSET_MS / 1000], 0)


def test_key_that_has_expired_in_the_dump_is_copied_since_it_may_have_been_renewed(world, source, target):
    source.set("session", ttl_s=1)
    world.when("receiving the dump", source.do, "PEXPIREAT", "session", str(world.now_ms() + 100_000))
    world.when("receiving the dump", world.pass_time, 2)
    assert (world.follow(), target.expiry_s("session")) == (Report(copied=2), 100)


# ------------------------------------------------------------------------------------------------------------ switching


@pytest.mark.parametrize(
    ("command", "expired_fields", "is_waited_for"),
    [("INCR", 0, True), ("DEL", 0, True), ("expiry", 0, False), ("HDEL", 0, True), ("HDEL", 1, False)],
)
def test_switch_waits_for_clients_but_not_for_expiries(world, source, target, command, expired_fields, is_waited_for):
    source.info["expired_subkeys"] = expired_fields
    for step in range(8):
        at_s = 3 + step * 0.4
        source.set(str(step), ttl_s=at_s if command == "expiry" else None)
        if command != "expiry":
            world.at(at_s, source.do, command, str(step), *["field"] * (command == "HDEL"))
    assert world.follow().different == []
    assert (world.now_s > 6.3, world.notes.count(STILL_WRITING_MESSAGE)) == (is_waited_for, is_waited_for)
    assert world.activities.count("comparing the latest writes") == 1


@pytest.mark.parametrize("activity", ["waiting for the writers", "comparing the latest", "starting the last TTLs"])
@pytest.mark.parametrize("lag_s", [0, 2])
def test_write_during_the_switch_is_not_lost(world, source, target, activity, lag_s):
    source.lag_s = lag_s
    world.when(activity, source.do, "INCR", "a")
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "2"})
    assert world.notes.count(STILL_WRITING_MESSAGE) == 1
    assert world.count("copied again") == (activity != "waiting for the writers")  # its TTLs were already running


def test_write_while_the_last_ttl_is_started_is_not_lost(world, source, target):
    def write_and_expire(*arguments):
        del target._pexpireat
        source.do("INCR", "a")
        return target._pexpireat(*arguments)

    source.set("session", ttl_s=100)
    world.when("starting the last TTLs", setattr, target, "_pexpireat", write_and_expire)
    assert (world.follow(), target.contents()) == (Report(copied=2), {"a": "2", "session": "1"})


@pytest.mark.parametrize("check", [True, False])
def test_effects_of_rejected_writes_are_repaired(world, source, target, check):
    target.databases, target.max_bytes = 4, 50
    target.errors = {"INCR": "ERR unknown command", "DEL b": "ERR not now", "FUNCTION LOAD": "ERR not now"}
    source.set("b", database=2)
    source.set("large", database=1)
    for command in [("INCR", "a"), ("INCR", "new"), ("FUNCTION", "LOAD", LIBRARY)]:
        world.at(1, source.do, *command)
    world.at(1, source.set, "large", "x" * 60, database=1)
    world.at(1, source.do, "DEL", "b", database=2)
    world.at(1, source.set, "far", database=5)
    world.at(2, target.errors.clear)
    report = world.follow(check=check)
    assert (sorted(report.refused), report.different) == (["b'far' in database 5", "b'large' in database 1"], [])
    assert (target.contents(), target.libraries) == ({"a": "2", "new": "1"}, [LIBRARY])
    assert world.count("2 keys copied again, 2 deleted") == 1


def test_key_that_the_first_copy_refused_is_named_and_tried_again(world, source, target):
    for key in range(12):
        source.set(str(key))
    target.errors["RESTORE"] = "ERR not now"
    world.at(1, target.errors.clear)
    assert (world.follow(check=False), world.count("not copied: ")) == (Report(copied=13), 10)


def test_differences_in_an_exact_copy_are_reported_and_kept(world, source, target):
    source.databases = 4
    source.set("b", database=2)
    world.at(1, target.set, "a", "other")
    world.at(1, target.do, "DEL", "b", database=2)
    world.at(1, target.set, "own", ttl_s=100, database=5)
    world.at(1, target.set, "expiring", ttl_s=4)
    world.at(1, source.libraries.append, LIBRARY)
    report = world.follow()
    assert report.different == [
        "b'a'", "b'b' in database 2", "function library b'#!lua name=shop'", "b'own' in database 5"
    ]  # fmt: skip
    assert target.contents() == {"a": "other", "5:own": "1", "expiring": "1"}
    assert target.expiry_s("own", 5) == 101


@pytest.mark.parametrize("activity", ["waiting for the writers", "comparing the latest", "finding differences"])
@pytest.mark.parametrize("contents", [{}, {"a": "old", "b": "old"}])
def test_source_that_restarts_during_the_switch_overwrites_and_deletes_nothing(
    world, source, target, activity, contents
):
    target.errors["INCR"] = "ERR unknown command"
    world.at(2.9, source.do, "INCR", "a")
    world.at(2.9, source.set, "b")
    world.when(activity, source.restart, **contents)
    for _ in range(10):  # so that only the id of its history shows the restart
        world.when(activity, source.do, "DEL", "other")
    with pytest.raises(MigrationError, match="no longer has the writes"):
        world.follow()
    assert target.contents() == {"a": "1", "b": "1"}


@pytest.mark.parametrize(
    ("before", "after", "ends_s", "note"),
    [
        ("up", "up", 4, "hears from its primary"),
        ("silent", "up", 10, "hears from its primary"),
        ("down", "up", 10, "has lost its primary"),
        ("down", None, 10, "has lost its primary"),
    ],
)
def test_switch_from_a_replica_waits_until_that_hears_from_its_primary(world, source, before, after, ends_s, note):
    source.primary = "up"
    world.at(2.5, setattr, source, "primary", before)
    world.at(10, setattr, source, "primary", after)
    assert world.follow() == Report(copied=1)
    assert (world.count(note), world.count("has lost")) == (1, before == "down")
    assert ends_s <= world.now_s < ends_s + 0.5
