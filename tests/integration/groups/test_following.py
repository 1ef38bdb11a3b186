"""`tenure import --follow` from tenure, and into several groups."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.group_commands import follow, items
from tests.harness.progress_notes import Notes
from tests.harness.served_groups import ServedGroups
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.migration.data import assert_equal, fill, writing
from tests.integration.migration.servers import Client, redis_server

from tenure.migration import mirroring
from tenure.migration.copying import copy_to_server
from tenure.migration.report import MigrationError, NothingFound
from tenure.migration.server import Server


class Stopped(Exception):
    """Ends an import as a kill would."""


def stop():
    raise Stopped


def is_unfinished(store):
    with contextlib.closing(Server(store.url(1))) as server:
        return server.has_unfinished_import()


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    with (
        ServedGroups(tmp_path_factory.mktemp("one"), (1,)) as one,
        ServedGroups(tmp_path_factory.mktemp("three"), (1, 1, 1)) as three,
    ):
        yield one, three


@pytest.fixture
def one(stores):
    return stores[0].emptied()


@pytest.fixture
def three(stores):
    return stores[1].emptied()


@pytest.fixture
def redis(tmp_path):
    with redis_server("redis-server", tmp_path / "redis") as client:
        yield client


@pytest.fixture(params=["tenure", "redis"])
def source(request):
    if request.param == "redis":
        yield request.getfixturevalue("redis")
    else:
        with Client(request.getfixturevalue("one").port(1, "redis")) as client:
            yield client


def test_all_data_types_arrive_while_clients_write(source, three, tmp_path):
    fill(source, 300)
    with Client(source.port, 3) as other_database:
        other_database("FLUSHDB")
    with contextlib.ExitStack() as writers:
        writers.enter_context(writing(source, 300))

        def change_only_a_consumer_group():
            source("XACK jobs workers 1-8")

        def stop_writers():
            writers.close()
            for database in range(1, 16):
                with Client(source.port, database) as other_database:
                    other_database("EVAL", "for _, k in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', k) end", 0)

        steps = (lambda: int(source("GET rounds") or 0) > 50, stop_writers, lambda: None, change_only_a_consumer_group)
        report = follow(source.url, three, *steps)
    assert (report.refused, report.different) == ({}, [])
    assert not is_unfinished(three)
    with redis_server("redis-server", tmp_path / "merged") as merged:
        copy_to_server(three.url(1), merged.url, Notes(), replace=False, check=True)
        assert assert_equal(source, merged) == report.copied
        assert merged("FUNCTION LIST")


def test_commands_over_several_groups_and_a_flush_are_followed(source, three):
    a, b, c = map(three.name_in, range(3))
    source("MSET old 1 older 2")
    steps = ("FLUSHALL", f"MSET {a} 1 {b} 2 x 3 y 4", f"RENAME {a} {c}", "DEL x y")
    follow(source.url, three, *(lambda line=line: source(line) for line in steps))
    assert items(three) == {b.encode(): b"2", c.encode(): b"1"}


def test_groups_can_be_merged(three, one):
    with three.connect() as store:
        expected = {three.name_in(group).encode(): b"new" for group in range(3)}
        store["deleted"] = b"old"
        follow(
            three.url(1), one, lambda: store.delete("deleted"), *(lambda k=k: store.set(k, b"new") for k in expected)
        )
    assert items(one) == expected


def test_fencing_tokens_exceed_those_granted_during_the_import(one, three):
    tokens = []

    def grant_a_high_token():
        with one.wire(1) as wire:
            wire.call("TENURE.JUMP", time.time_ns() // 1000 + 10**10)
        with one.connect() as store, store.lock("job") as held:
            store["colour"] = b"green"
            tokens.append(held.token)

    follow(one.url(1), three, grant_a_high_token, allow_empty=True)
    with three.connect() as store, store.lock("job") as held:
        assert held.token > tokens[0]


def test_key_that_expires_early_in_the_target_is_copied_again(one, three):
    """Renewals of an ephemeral key are not reported."""
    with one.connect() as store, three.connect() as copy, store.ephemeral("worker", b"up", ttl=600):
        follow(one.url(1), three, lambda: copy.set("worker", b"up", ex=0.001), lambda: copy.get("worker") == b"up")


@pytest.mark.long
def test_stray_writes_to_the_target_are_undone(source, three):
    source("SET colour green")
    with three.connect() as copy:
        report = follow(source.url, three, lambda: copy.set("colour", b"red"), lambda: copy.set("stray", b"1"))
    assert (items(three), report.different) == ({b"colour": b"green"}, [])


@pytest.mark.long
def test_large_key_that_keeps_changing_is_copied_at_the_switch(source, three, monkeypatch):
    monkeypatch.setattr(mirroring, "LARGE_KEY_REST_S", 3600)
    source("SET large", value := b"x" * (2 << 20))
    with three.connect() as copy:

        def is_unchanged():
            assert copy["large"] == value

        follow(source.url, three, lambda: source("APPEND large y"), lambda: None, is_unchanged)
        assert copy["large"] == value + b"y"


@pytest.mark.long
def test_switch_waits_for_writers_but_not_for_expiring_keys(source, three, monkeypatch):
    """A client writes before each round, until the import has complained. Keys then go on expiring."""
    notes, run_round = Notes(), mirroring.Mirror._round

    def write_before_round(*arguments, **options):
        if not any("still writing" in note for note in notes):
            source("INCR count")
        source("SET brief 1 PX 1")
        return run_round(*arguments, **options)

    monkeypatch.setattr(mirroring.Mirror, "_round", write_before_round)
    follow(source.url, three, notes=notes)
    assert any("still writing" in note for note in notes)
    assert items(three)[b"count"] == source("GET count")


@pytest.mark.long
def test_other_databases_are_reported_unless_their_keys_are_gone_by_the_switch(source, three):
    with Client(source.port, 2) as other:
        other("MSET kept 1 gone 2")
        report = follow(source.url, three, lambda: other("DEL gone"))
    assert list(report.refused) == ["b'kept' in database 2"]


def test_interrupted_import_continues_and_makes_up_for_missed_changes(source, three):
    source("MSET changed 1 deleted 2")
    with pytest.raises(Stopped):
        follow(source.url, three, stop)
    assert is_unfinished(three)
    with pytest.raises(MigrationError, match="is incomplete"):
        copy_to_server(source.url, three.url(1), Notes(), replace=False, check=True)
    source("MSET changed 3 added 4")
    source("DEL deleted")
    follow(source.url, three)
    assert items(three) == {b"changed": b"3", b"added": b"4"}


@pytest.mark.long
def test_import_survives_restarts_of_source_and_target(one, three):
    def restart(store, id):
        store.kill(id)
        store.start(id)
        store.wait_for_maps()
        with one.connect() as source:
            source.increment("restarts")

    follow(one.url(1), three, lambda: restart(one, 1), lambda: restart(three, 2), allow_empty=True)
    assert items(three) == {b"restarts": b"2"}


@pytest.mark.long
def test_switch_waits_for_members_that_have_stopped_with_their_service(one, three, monkeypatch):
    monkeypatch.setattr(mirroring, "RETRY_S", 0)
    monkeypatch.setattr(mirroring, "SOURCE_RETRY_S", 0.01)
    monkeypatch.setattr(mirroring, "RECONNECT_DELAY_S", 0.01)
    notes = Notes()

    def stop_the_service():
        with one.connect() as store:
            store["last"] = b"acknowledged"
        one.kill(1)

    with ThreadPoolExecutor(1) as pool:
        importing = pool.submit(follow, one.url(1), three, stop_the_service, notes=notes)
        try:
            wait_until(lambda: any("`tenure serve`" in note for note in notes))
            assert is_unfinished(three)
        finally:
            one.start(1)
        report = importing.result(HANG_S)
    assert (items(three), report.refused) == ({b"last": b"acknowledged"}, {})


def test_source_that_restarts_empty_does_not_empty_the_target(three, tmp_path, monkeypatch):
    with ServedGroups(tmp_path, (1,)) as source:
        with source.connect() as store:
            store.set_many({f"key{n}": b"the only copy" for n in range(9)})
        expected = items(source)

        def lose_the_disk():
            source.kill(1)
            (tmp_path / "1").rename(tmp_path / "lost")
            source.start(1)
            source.leader_of(0)

        with pytest.raises(MigrationError, match="was restarted or replaced"):
            follow(source.url(1), three, lose_the_disk)
        with pytest.raises(NothingFound, match="only copy"):
            follow(source.url(1), three, replace=True)
        source.kill(1)
        monkeypatch.setattr(mirroring, "RETRY_S", 0)
        assert list(follow(source.url(1), three).refused) == ["the source's last writes"]
    assert items(three) == expected
    assert not is_unfinished(three)


@pytest.mark.long
def test_another_source_takes_over_only_with_replace(one, redis, three):
    redis("SET from redis")
    with pytest.raises(Stopped):
        follow(redis.url, three, stop)
    with one.connect() as store:
        store["other"] = b"tenure"
    with pytest.raises(MigrationError, match="add --replace"):
        follow(one.url(1), three)
    follow(one.url(1), three, replace=True)
    assert items(three) == {b"other": b"tenure"}


@pytest.mark.long
def test_unsuitable_sources_are_refused(redis, three, tmp_path):
    with pytest.raises(MigrationError, match="are the same store"):
        follow(three.url(2), three)
    with redis_server("redis-server", tmp_path / "replica", "--replicaof", "127.0.0.1", redis.port) as replica:
        wait_until(lambda: replica("INFO replication")["master_link_status"] == "up")
        with pytest.raises(MigrationError, match="name its primary"):
            follow(replica.url, three)
    assert not is_unfinished(three)
