"""A restore, a recovery or an import never brings back a result of `cached`, which may have been invalidated."""

import json
import math
import tracemalloc

import pytest
from click.testing import CliRunner
from tests.harness.progress_notes import Notes
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure._api.databases import Database
from tenure._storage.snapshot_file import SnapshotFolder
from tenure.cli.app import app
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.migration import cached_results

from .imports import follow

SESSION = b":1:django.contrib.sessions.cacheabc"


def run(*arguments):
    result = CliRunner().invoke(app, [*map(str, arguments)], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


class Shop:
    price = 10


def cached_price(store, database=15):
    return store.cached(ttl=math.inf if database == 1 else 3600, name="price", database=database, timeout=HANG_S)(
        lambda article: Shop.price
    )


def fill(store):
    store["colour"] = b"green"
    Database(store._backend, 1).write(b"SET", SESSION, b"ann")
    assert {cached_price(store, database)(article) for database in (1, 15) for article in range(5)} == {10}


def check(store):
    assert {cached_price(store, database)(article) for database in (1, 15) for article in range(5)} == {12}
    assert (store["colour"], Database(store._backend, 1).get(SESSION, None)) == (b"green", b"ann")


def test_restored_members_have_equal_states_without_results(tmp_path, monkeypatch):
    monkeypatch.setattr(cached_results, "PAGE_KEYS", 2)
    with tenure.open(tmp_path / "old", shared=True, config=STABLE) as store:
        fill(store)
        run("backup", tmp_path / "backup", "--url", tmp_path / "old")
    dumps = set()
    for id in (1, 2):
        run("restore", tmp_path / "backup", tmp_path / str(id), "--cluster", "new", "--id", id, "--members", "1,2")
        folder = SnapshotFolder(tmp_path / str(id), cluster_uuid("new").bytes)
        dumps.add(folder.read(0, *folder.list(0)[0])[1])
    assert len(dumps) == 1
    run("restore", tmp_path / "backup", tmp_path / "new")
    monkeypatch.setattr(Shop, "price", 12)
    with tenure.open(tmp_path / "new", config=STABLE) as store:
        check(store)


def test_search_finds_the_prefix_wherever_the_chunks_end():
    dump = cached_results.DUMP_MAGIC + b"other keys, and then " + cached_results.PREFIX
    for data, is_found in [(dump, True), (dump[:-1], False), (dump[1:], False)]:
        for size in range(1, len(data) + 1):
            chunks = [data[start : start + size] for start in range(0, len(data), size)]
            assert cached_results.may_have_cached_results(lambda consume: [*map(consume, chunks)]) == is_found  # noqa: B023


@pytest.mark.parametrize("has_results", [False, True])
def test_restore_holds_only_a_few_chunks_of_the_snapshot(tmp_path, has_results):
    with tenure.open(tmp_path / "old", shared=True, config=STABLE) as store:
        store.set_many({f"pages/{number}": bytes(100_000) for number in range(200)})
        if has_results:
            fill(store)
        run("backup", tmp_path / "backup", "--url", tmp_path / "old")
    tracemalloc.start()
    try:
        run("restore", tmp_path / "backup", tmp_path / "new")
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()


def recovered(directory):
    printed = run("recover", directory, "--json", "--yes-i-understand-that-writes-may-be-lost")
    return tenure.open(directory, cluster=json.loads(printed.splitlines()[-1])["cluster"], config=STABLE)


@pytest.mark.parametrize("snapshot", ["none", "before", "after"])
def test_each_recovery_leaves_out_results_from_the_snapshot_and_the_log(tmp_path, monkeypatch, caplog, snapshot):
    monkeypatch.setattr(cached_results, "PAGE_KEYS", 2)
    with tenure.open(tmp_path, config=STABLE) as store:
        store.set("passing", b"", ex=0.001)
        if snapshot == "before":
            store.engine.take_snapshot()
        fill(store)
        if snapshot == "after":
            store.engine.take_snapshot()
    monkeypatch.setattr(Shop, "price", 12)
    with recovered(tmp_path) as store:
        check(store)
    monkeypatch.setattr(Shop, "price", 14)
    with recovered(tmp_path) as store:  # this log has the first recovery's deletions and its jump
        assert [cached_price(store, database)(0) for database in (1, 15)] == [14, 14]
    assert "could not be removed" not in caplog.text


@pytest.mark.parametrize("error", [MemoryError(), ValueError("unknown kind of effect")], ids=repr)
def test_recovery_succeeds_and_names_the_remedy_if_it_cannot_remove_results(tmp_path, monkeypatch, caplog, error):
    def fail(*_):
        raise error

    with tenure.open(tmp_path, config=STABLE) as store:
        fill(store)
    monkeypatch.setattr(cached_results, "apply", fail)
    with recovered(tmp_path) as store:
        assert (store["colour"], "call `invalidate_all`" in caplog.text) == (b"green", True)


@pytest.mark.parametrize("through_file", [False, True])
def test_import_leaves_out_results_and_says_so(tmp_path, monkeypatch, through_file):
    with (
        tenure.open(tmp_path / "old", redis="127.0.0.1:0", config=STABLE) as old,
        tenure.open(tmp_path / "new", redis="127.0.0.1:0", config=STABLE) as new,
    ):
        fill(old)
        source, printed = f"redis://{old.engine.redis_address}", ""
        if through_file:
            printed = run("export", source, source := tmp_path / "dump.rdb")
        printed += run("import", source, f"redis://{new.engine.redis_address}")
        monkeypatch.setattr(Shop, "price", 12)
        check(new)
    assert "left out: the results of `cached`" in printed


def test_following_redis_leaves_out_the_results_that_an_earlier_export_has_put_there(start, member):
    source = start("redis-server", "--repl-diskless-sync", "no")
    source("SET colour green")
    source("MSET tenure:cached:price:json:1 10 tenure:cached:price:json:2 10")
    source("MOVE tenure:cached:price:json:2 15")
    report = follow(source, member, notes=(notes := Notes()))
    assert (report.copied, report.different, report.refused, member("GET colour")) == (1, [], {}, b"green")
    assert any("the results of `cached`" in note for note in notes)
