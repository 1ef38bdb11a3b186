"""Import and export with several groups never drop a key silently (hazard G9 of design 23)."""

import contextlib

import pytest
from tests.harness.group_commands import run
from tests.harness.redis_server import RedisServer
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until
from tests.harness.wire import Wire

from tenure.migration import empty_store


@pytest.fixture(scope="module")
def founded(tmp_path_factory):
    """Two groups created by `restore --empty`."""
    shop = ServedGroups(tmp_path_factory.mktemp("founded"), (1, 2))
    for id in shop.members:
        run("restore", "--empty", "--after", 1000, shop.file, "--id", id)
    with contextlib.closing(shop):
        shop.start_all()
        shop.wait_for_maps()
        yield shop


@pytest.fixture
def target(founded):
    for id in (1, 2):
        with founded.wire(id) as wire:
            wire.call("FLUSHALL")
    return founded


@pytest.fixture(params=["server", "file"])
def source(tmp_path, request):
    """Two user keys in database 0, three in database 1 and one in database 2, plus internal keys."""
    with RedisServer(tmp_path / "redis") as server, Wire(server.port) as wire:
        wire.run(
            "MSET colour green tenure:years 7 tenure:limit:1000:a 1 tenure:schedule:a 1 tenure:schedule-request:a 1"
        )
        wire.run("SELECT 1; MSET a 1 b 2 c 3 tenure:cached:f:1 1; SELECT 2; SET tenure:limit:mine 1")
        wire.run("SELECT 15; SET tenure:cached:f:2 2; SAVE")
        yield f"redis://127.0.0.1:{server.port}" if request.param == "server" else tmp_path / "redis" / "dump.rdb"


def test_g9_import_reports_uncopied_databases_unless_skipped(source, target):
    said = run("import", source, target.url(1), exit_code=1)
    assert "5 keys copied, 4 not copied, 0 different" in said
    assert "not copied: b'a' in database 1" in said
    assert "--skip-database 1" in said
    said = run("import", source, target.url(1), "--skip-database", 1, exit_code=1)
    assert "5 keys copied, 1 not copied" in said
    assert "--skip-database 2" in said
    said = run("import", source, target.url(1), "--skip-database", 1, "--skip-database", 2)
    assert "5 keys copied, 0 not copied, 0 different" in said
    with target.connect() as store:
        assert (store.get_many(["colour", "tenure:years"]), len(store)) == ([b"green", b"7"], 5)
    assert "0 keys copied, 4 not copied" in run("import", source, target.url(1), "--skip-database", 0, exit_code=1)


def test_skip_database_works_with_an_unsharded_target(source, tmp_path):
    with RedisServer(tmp_path / "small", "--databases", 2) as small:
        url = f"redis://127.0.0.1:{small.port}"
        assert "leave out --skip-database" in run("import", "--follow", url, url, "--skip-database", 2, exit_code=2)
        assert "--skip-database 2" in run("import", source, url, exit_code=1)
        skipping = ("--skip-database", 2, "--skip-database", 15)
        assert "8 keys copied, 0 not copied, 0 different" in run("import", source, url, *skipping)
        assert "5 keys copied, 0 not copied, 0 diff" in run("export", url, tmp_path / "0.rdb", "--skip-database", 1)
        said = run("import", source, url, *skipping, "--skip-database", 0, "--skip-database", 1, exit_code=2)
        assert "no keys outside the skipped databases" in said
        tables = url.replace("redis:", "http:")
        assert "--table" in run("export", tables, tables, *skipping, exit_code=2)


def test_g9_export_reports_misplaced_keys_but_copies_the_counts_of_limits(target, tmp_path):
    with target.connect() as store:
        store["tenure:years"] = b"7"
        assert store.cached(ttl=3600, name="double")(lambda n: 2 * n)(1) == 2
        assert store.limit("logins", 5, per=3600)
        assert "2 keys copied, 0 not copied, 0 different" in run("export", target.url(1), tmp_path / "whole.rdb")
        store.of(target.name_in(0))[target.name_in(1, "tenure:mine")] = b""
    said = run("export", target.url(1), tmp_path / "part.rdb", exit_code=1)
    assert "2 keys copied, 1 not copied" in said
    assert "a group that does not own its slot" in said


def test_store_restored_with_empty_option_has_all_features_enabled(target):
    for group, id in enumerate((1, 2)):
        with target.wire(id) as wire:
            key = target.name_in(group)
            assert wire.run(f"HSET {key} code 1; HEXPIRE {key} 3600 FIELDS 1 code") == [1, [1]]
    with target.connect() as store:
        lock = store.lock("stuck", ttl=3600)
        lock.acquire()
        assert lock.token > 1000
        assert store.lock("stuck").revoke(lock.token)
    wait_until(lambda: target.status(2)["state_hash"] == target.status(3)["state_hash"])


def test_founded_groups_commit_together_without_a_trial(target):
    keys = [target.name_in(group) for group in (0, 1)]
    with target.connect() as store:
        store.set_many(dict.fromkeys(keys, b"new"))
        assert store.get_many(keys) == [b"new"] * 2


def test_founders_with_different_feature_levels_reject_each_other(tmp_path, monkeypatch):
    shop = ServedGroups(tmp_path, (2,), config=SHORT_PROMISES)
    run("restore", "--empty", "--after", 1000, shop.file, "--id", 1)
    monkeypatch.setattr(empty_store, "LEVEL", empty_store.LEVEL - 1)
    run("restore", "--empty", "--after", 1000, shop.file, "--id", 2)
    with contextlib.closing(shop):
        shop.start_all()
        wait_until(lambda: "other_group" in str([shop.status(id)["notices"] for id in shop.members]))
        assert shop.leaders() == {}
