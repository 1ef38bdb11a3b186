"""Which keys an import that copies changed keys writes or deletes, and when it switches. The servers are simulated."""

import pytest

pytest.importorskip("redis")

from tenure._api.lock_names import EPHEMERAL_PREFIX
from tenure._services.settings.secrets import MARK_PREFIX
from tenure.migration.connection import RETRY_S, Interrupted
from tenure.migration.mirroring import ABANDON_HINT, ABANDON_WARNING, LARGE_KEY_REST_S, SERVE_SOURCE_HINT, Mirror
from tenure.migration.parts import PART_BYTES
from tenure.migration.report import MigrationError, NothingFound, Report
from tenure.migration.unfinished import CHECKPOINT_KEY, STILL_WRITING_MESSAGE
from tenure.migration.values import Collection

LIBRARY = b"#!lua name=shop\nreturn 1"
LAST_WRITES = "the source's last writes"
from_both = pytest.mark.parametrize("origin", ["tenure", "redis"], indirect=True)
from_redis = pytest.mark.parametrize("origin", ["redis"], indirect=True)


@pytest.fixture(autouse=True)
def origin(request, world, source, target):
    """By default, one group of tenure is followed into another. Redis is followed into two groups."""
    name, world.switch_s = getattr(request, "param", "tenure"), 1.5
    source.is_tenure = name == "tenure"
    if name == "redis":
        target.groups, target.versions = 2, [1, 1]
    source.set("a")
    return name


@from_both
@pytest.mark.parametrize("check", [True, False])
def test_target_gets_every_key_and_every_change(world, source, target, check):
    source.libraries = [LIBRARY]
    source.set("gone")
    source.set("untouched", ttl_s=100)
    world.when("looking for deleted keys", source.set, "b")
    world.at(0.5, source.do, "INCR", "a")
    world.at(1.49, source.do, "DEL", "gone")
    assert world.follow(check=check) == Report(copied=3)
    assert (target.contents(), target.expiry_s("untouched")) == ({"a": "2", "b": "1", "untouched": "1"}, 100)
    assert (target.libraries, target.checkpoint, world.notes.count(STILL_WRITING_MESSAGE)) == ([LIBRARY], None, 0)
    assert source.dumps("untouched") == 1 + check  # each copy is read back
    assert 2 < world.now_s < 2.5
    assert not source.connections | target.connections


def test_other_databases_are_followed_unless_skipped(world, source, target):
    target.databases = 4
    source.set("emptied", database=1)
    source.set("untouched", database=3)
    source.set("untouched", database=2)
    source.set("a", database=3)
    world.at(0.5, source.do, "DEL", "emptied", database=1)
    for database in (2, 3, 5):
        world.at(1, source.set, "new", database=database)
    report = world.follow(skip_databases=[3])
    assert (sorted(target.contents()), list(report.refused)) == (
        ["2:new", "2:untouched", "a"],
        ["b'new' in database 5"],
    )
    assert (report.different, world.count("left out: database 3")) == ([], 1)


@pytest.mark.parametrize(
    ("groups", "caches", "copied"), [(1, [], ["1::1:page"]), (1, [1], ["1::1:page", "1:other"]), (2, [], None)]
)
def test_store_that_gains_groups_gets_only_caches_from_other_databases(world, source, target, groups, caches, copied):
    source.groups, source.versions, target.groups, target.versions = groups, [1] * groups, 3, [1] * 3
    source.set(":1:page", database=1)
    source.set("other", database=1)
    report = world.follow(cache_databases=caches)
    assert sorted(target.contents()) == [*(copied or ["1::1:page", "1:other"]), "a"]
    assert list(report.refused) == ["b'other' in database 1"] * (copied == ["1::1:page"])


def test_cached_results_are_neither_copied_nor_waited_for(world, source, target):
    for step in range(10):
        world.at(1 + step * 0.3, source.set, "tenure:cached:price", str(step))
    assert (world.follow(), target.contents(), world.now_s < 2.5) == (Report(copied=1), {"a": "1"}, True)
    assert source.dumps("tenure:cached:price") == 0


@pytest.mark.parametrize("is_back", [False, True])
def test_key_of_another_database_is_copied_by_the_sweep_and_refused_by_its_own_name(world, source, target, is_back):
    target.max_bytes = 50
    source.set("b", database=1)
    world.at(0.5, source.set, "a", "x" * 60, database=1)
    world.at(1, source.set, "a" if is_back else "b", database=1)
    assert list(world.follow(check=False).refused) == ["b'a' in database 1"] * (not is_back)
    assert sorted(target.contents()) == [*["1:a"] * is_back, "1:b", "a"]


@from_redis
def test_change_that_tracking_misses_is_found_in_the_replication_stream(world, source, target):
    world.at(1, source.damage, "a", "2")
    world.at(1, lambda: source.stream.append(([b"SWAPDB", b"0", b"1"], 1)))
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "2"})


def test_switch_waits_for_the_reports_of_writes_that_were_acknowledged(world, source, target):
    source.delays_notifications = target.delays_notifications = True
    world.at(1, source.do, "INCR", "a")
    world.at(1, target.set, "own")
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "2"})


@from_redis
def test_flush_is_followed_even_during_the_switch(world, source, target):
    world.at(1.9, source.do, "FLUSHALL")
    world.at(1.9, source.set, "b")
    world.at(2.3, source.set, "c")
    assert (world.follow(), target.contents()) == (Report(copied=2), {"b": "1", "c": "1"})


@pytest.mark.parametrize("check", [True, False])
def test_stray_writes_to_the_target_are_undone_if_it_is_checked(world, target, check):
    world.at(1, target.set, "a", "other")
    world.at(1, target.set, "own")
    assert world.follow(check=check).different == []
    assert target.contents() == ({"a": "1"} if check else {"a": "other", "own": "1"})


def test_key_that_never_stays_equal_is_reported(world, source, target):
    store = target._store
    target._store = lambda database, key, value, expiry: store(database, key, b"2" if key == b"a" else value, expiry)
    assert world.follow() == Report(copied=1, different=["b'a'"])


@pytest.mark.parametrize("then", ["nothing", "shrinks", "is deleted"])
def test_refused_key_is_removed_from_the_target_and_reported_while_it_stays(world, source, target, then):
    target.max_bytes = 50
    source.set("b")
    world.at(0.5, source.set, "a", "x" * 60)
    world.at(1, source.do, *{"nothing": ("INCR", "b"), "shrinks": ("SET", "a", "3"), "is deleted": ("DEL", "a")}[then])
    report = world.follow()
    assert (list(report.refused), report.different) == (["b'a'"] * (then == "nothing"), [])
    assert target.contents().get("a") == ("3" if then == "shrinks" else None)


def test_dropped_field_ttls_are_no_difference(world, source, target):
    source.set("h", Collection("hash", [b"f", b"1"], {b"f": world.now_ms() + 60_000}))
    assert (world.follow(drop_field_ttls=True), source.dumps("h")) == (Report(copied=2), 2)
    assert target.contents()["h"] == Collection("hash", [b"f", b"1"])


@pytest.mark.parametrize(("size", "rests"), [(PART_BYTES, False), (PART_BYTES + 1, True)])
def test_large_key_is_copied_again_only_after_a_rest_or_at_the_switch(world, source, target, size, rests):
    world.switch_s, seen = 8, []
    source.set("a", "0" * size)
    world.at(1, source.set, "a", "1" * size)
    world.at(7.9, source.set, "a", "2" * size)
    for at_s in (0.8 + LARGE_KEY_REST_S, 1.2 + LARGE_KEY_REST_S):
        world.at(at_s, lambda: seen.append(target.contents()["a"][0]))
    assert world.follow() == Report(copied=1)
    assert (seen, target.contents()["a"][0]) == (["0" if rests else "1", "1"], "2")


def test_import_has_caught_up_once_a_round_is_short_or_no_longer_shrinks(world, source, target):
    seen = []
    world.when("copying", world.pass_time, 1)
    world.when("looking for deleted keys", source.set, "b")
    world.at(1.1, source.set, "c")
    world.when("caught up", lambda: seen.append((sorted(target.contents()), world.now_s < 1.2)))
    world.follow()
    assert seen == [(["a", "b"], True)]


# ------------------------------------------------------------------------------------------------------------- starting


@from_redis
@pytest.mark.parametrize(
    ("setting", "value", "cause"),
    [
        ("redis_version", "6.2.0", "older than Redis 7.0"),
        ("groups", 2, "part of a Redis Cluster"),
        ("primary", "up", "a replica"),
        ("keys", {(0, CHECKPOINT_KEY): (b"copying", None)}, "itself incomplete"),
        ("is_up", False, "connection refused"),
    ],
)
def test_unsuitable_source_is_refused_at_once(world, source, target, setting, value, cause):
    setattr(source, setting, value)
    with pytest.raises(MigrationError, match=cause):
        world.follow()
    assert (target.keys, world.now_s < 1) == ({}, True)


def test_store_cannot_follow_itself(world, source, target):
    source.keys = target.keys
    with pytest.raises(MigrationError, match="the same store"):
        world.follow()
    assert target.keys == {}


def test_keys_that_the_source_does_not_serve_are_reported(world, source):
    source.info |= {"groups": 2, "keys_of_other_groups": 7}
    assert (list(world.follow().refused), world.count("has 2 groups")) == (["7 keys of the other groups"], 1)


@pytest.mark.parametrize("allow_empty", [False, True])
def test_empty_source_is_an_error_unless_allowed(world, source, target, allow_empty):
    source.restart()
    if allow_empty:
        assert world.follow(allow_empty=True) == Report()
    else:
        with pytest.raises(NothingFound):
            world.follow()
    assert target.keys == {}


# ------------------------------------------------------------------------------------------------------------- resuming


def go_back(source, **contents):
    source.restart(**contents)
    source.versions = [5]


MISHAPS = {
    "nothing": lambda source: None,
    "later version": lambda source: setattr(source, "versions", [100]),
    "other groups": lambda source: vars(source).update(groups=2, versions=[100, 100]),
    "going back": lambda source: go_back(source, a="2"),
    "emptying": go_back,
}


@pytest.mark.parametrize(
    ("origin", "mishap", "options", "error", "contents"),
    [
        *((origin, "nothing", {}, None, {"a": "2"}) for origin in ("tenure", "redis")),
        ("tenure", "later version", {}, None, {"a": "2"}),
        ("tenure", "other groups", {}, "restarted or replaced", None),
        *((origin, "going back", {}, "restarted or replaced", None) for origin in ("tenure", "redis")),
        *((origin, "going back", {"replace": True}, None, {"a": "2"}) for origin in ("tenure", "redis")),
        ("tenure", "emptying", {"allow_empty": True}, "restarted or replaced", None),
        ("tenure", "emptying", {"replace": True}, "the only copy", None),
        ("tenure", "emptying", {"replace": True, "allow_empty": True}, None, {}),
    ],
    indirect=["origin"],
)
def test_second_run_continues_from_the_same_source_or_needs_replace(
    world, source, target, mishap, options, error, contents
):
    source.versions = [20]
    source.set("b")
    world.follow_until_killed()
    source.do("INCR", "a")
    source.do("DEL", "b")
    MISHAPS[mishap](source)
    if error:
        with pytest.raises(MigrationError, match=error):
            world.follow(**options)
        assert (target.contents(), target.checkpoint is None) == ({"a": "1", "b": "1"}, False)
    else:
        assert (world.follow(**options), target.contents()) == (Report(copied=len(contents)), contents)


@pytest.mark.parametrize("checkpoint", [b"copying", b"history-1 20", b""])
def test_another_kind_of_import_is_taken_over_only_with_replace(world, source, target, checkpoint):
    target.do("SET", CHECKPOINT_KEY, checkpoint)
    target.set("old")
    with pytest.raises(MigrationError, match="not the source of the target's unfinished import"):
        world.follow()
    assert (world.follow(replace=True), target.contents()) == (Report(copied=1), {"a": "1"})


@from_both
@pytest.mark.parametrize("moment", ["looking for deleted keys", "following", "waiting for the writers"])
def test_source_that_loses_its_data_never_empties_the_target(world, source, target, moment):
    source.versions = [20]
    world.when(moment, go_back, source)
    with pytest.raises(MigrationError, match="keep the target's data"):
        world.follow(replace=True, allow_empty=True)
    assert target.contents() == {"a": "1"}


@from_both
def test_source_that_loses_its_data_just_after_its_check_never_empties_the_target(world, source, target, monkeypatch):
    def check_and_restart(mirror):
        origin = check(mirror)
        go_back(source)
        return origin

    source.versions, check = [20], Mirror._checked_origin
    world.follow_until_killed()
    monkeypatch.setattr(Mirror, "_checked_origin", check_and_restart)
    with pytest.raises(MigrationError, match="keep the target's data"):
        world.follow()
    assert target.contents() == {"a": "1"}


@from_both
@pytest.mark.parametrize("side", ["source", "target"])
def test_changes_that_were_missed_in_an_outage_are_made_up_for(world, source, target, side):
    world.switch_s, host = 5, getattr(world, side)
    source.set("gone")
    for at_s in (1, 3):
        world.at(at_s, host.stop)
        world.at(at_s + 0.1, source.do, "INCR", "a")
        world.at(at_s + 0.3, host.start)
    world.at(1.1, source.do, "DEL", "gone")
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "3"})
    assert world.count("; reconnecting") == 2


def test_failure_before_anything_was_copied_is_not_retried(world, source, target):
    source.errors["CLIENT"] = "ERR not now"
    with pytest.raises(MigrationError, match="rejected CLIENT TRACKING"):
        world.follow()
    target.groups, target.versions = 2, [1, 1]
    source.stop()
    with pytest.raises(Interrupted):
        world.follow()
    assert target.keys == {}


def test_run_that_has_reached_a_tenure_source_waits_for_it_for_ever(world, source, target):
    world.at(1, source.stop)
    world.at(1, source.do, "INCR", "a")
    world.at(3 * RETRY_S, source.start)
    assert (world.follow(), target.contents()) == (Report(copied=1), {"a": "2"})
    assert (world.count("; reconnecting"), world.count(f"{SERVE_SOURCE_HINT}. {ABANDON_HINT}")) == (1, 1)


@from_both
@pytest.mark.parametrize(("switch_s", "ends_s"), [(1.5, 1 + RETRY_S), (50, 50)])
def test_second_run_gives_a_lost_source_up_after_a_wait_and_on_request(world, source, target, origin, switch_s, ends_s):
    world.follow_until_killed()
    source.stop()
    world.switch_s = switch_s
    report = world.follow()
    assert (report.copied, list(report.refused), target.checkpoint) == (1, [LAST_WRITES], None)
    assert world.count(SERVE_SOURCE_HINT) == world.count(ABANDON_WARNING) == (origin == "tenure")
    assert ends_s <= world.now_s < ends_s + 1


@from_redis
def test_redis_is_not_given_up_for_two_short_outages_or_for_one_of_the_target(world, source, target):
    world.at(1, source.stop)
    world.at(20, source.start)
    world.when("waiting for the writers", target.stop)
    world.at(100, target.start)
    assert world.follow() == Report(copied=1)


# ------------------------------------------------------------------------------------------------------------ switching


@from_both
@pytest.mark.parametrize("kind", ["write", "deletion", "expiry"])
def test_switch_waits_for_clients_but_not_for_expiries(world, source, target, kind):
    for step in range(8):
        at_s = 1.6 + step * 0.4
        source.set(str(step), ttl_s=at_s if kind == "expiry" else None)
        if kind != "expiry":
            world.at(at_s, source.do, "INCR" if kind == "write" else "DEL", str(step))
    assert world.follow().different == []
    assert (4.9 < world.now_s < 5.2, world.notes.count(STILL_WRITING_MESSAGE)) == (kind != "expiry",) * 2
    assert target.contents() == source.contents()


@from_both
def test_target_skips_the_versions_of_a_tenure_source_up_to_the_switch(world, source, target, origin):
    source.versions, seen = [20], []
    world.at(1, lambda: seen.append(min(target.versions)))
    world.at(1, setattr, source, "versions", [500])
    world.follow()
    assert [*seen, min(target.versions)] == ([21, 501] if origin == "tenure" else [1, 1])


@pytest.mark.parametrize(("at_s", "remedy", "contents"), [(0, "Nothing was copied", {}), (1, "again", {"a": "1"})])
def test_target_that_cannot_skip_versions_is_not_switched_to(world, source, target, at_s, remedy, contents):
    world.at(at_s, target.errors.update, {"TENURE.JUMP": "ERR unknown command"})
    world.at(at_s, setattr, source, "versions", [500])
    with pytest.raises(MigrationError, match=f"fencing tokens.*{remedy}"):
        world.follow()
    assert (target.contents(), target.checkpoint is None) == (contents, not contents)


def test_secret_is_marked_before_it_is_copied_and_only_once(world, source, target):
    marks, source.held = [], [MARK_PREFIX + b"a"]
    store = target._restore
    target._restore = lambda *arguments: marks.append(len(target.lock_requests)) or store(*arguments)
    world.at(0.5, source.do, "INCR", "a")
    world.at(1, source.held.append, MARK_PREFIX + b"without a value")
    world.follow()
    assert (marks, len(target.lock_requests)) == ([1, 1], 2)


def test_locks_and_ephemeral_keys_keep_the_rest_of_their_ttls(world, source, target):
    source.held = [b"report", EPHEMERAL_PREFIX + b"worker"]
    source.set("worker", ttl_s=20)
    world.at(1, source.keys.update, {(0, b"worker"): (b"1", world.now_ms() + 62_000)})  # a renewal is not a change
    assert (world.follow(), target.expiry_s("worker")) == (Report(copied=2), 62)
    assert [b"report" in request for request in target.lock_requests] == [True, False, False, False]


@pytest.mark.parametrize(
    ("command", "label"), [("FUNCTION LOAD", "function library"), ("TENURE.CALL", "the locks that are held")]
)
def test_what_the_target_rejects_at_the_switch_is_reported(world, source, target, command, label):
    source.libraries, source.held = [LIBRARY], [b"report"]
    target.errors[command] = "NOPERM"
    (refused,) = world.follow().refused
    assert refused.startswith(label)
