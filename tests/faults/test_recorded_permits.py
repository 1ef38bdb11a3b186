"""Compatibility with the formats introduced in release 39ca597c.

The sample has trims logged as ranges, permits, revocations, cached results, eviction settings, and version 2 of the
PostgreSQL schema. The writers were killed, so each directory has a snapshot followed by log entries.
"""

import datetime
import decimal
import gzip
import json
import time
import uuid
lazy from pathlib import Path

import pytest
from tests.faults.record_caches import client_of, run_tenure
from tests.faults.samples import CONFIG, Sample, described, digest, opened
from tests.harness import postgresql_server
from tests.harness.restores import end_pause_of_locks
from tests.harness.waiting import HANG_S

import tenure
from tenure._api.databases import Database
from tenure.coordinator import Coordinator, KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine

STORED = "of the sample"
DAY = datetime.date(2026, 12, 30)
ARGUMENTS = [None, True, 1, 1.0, -255, 10**30, "", b"\0\xff'", DAY, decimal.Decimal("9.90"), uuid.UUID(int=1 << 100)]
ARGUMENTS += [[1, "a"], (1, "a"), {"b", "a", 3}, {"b": [None], 1: {"x": ()}}]
WHOLE = {
    "list": lambda client, key: client.lrange(key, 0, -1),
    "zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    "stream": lambda client, key: client.xrange(key),
    "set": lambda client, key: sorted(client.smembers(key)),
    "hash": lambda client, key: sorted(client.hgetall(key).items()),
    "string": lambda client, key: [client.get(key)],
}


@pytest.fixture
def sample(tmp_path: Path) -> Sample:
    return Sample("39ca597c", tmp_path)


def expiry_of(client, key):
    return None if (left_s := client.ttl(key)) < 0 else {"about": pytest.approx(time.time() + left_s, abs=3600)}


def check_collections(store, meant):
    names = [name for name in meant if name.split()[0] in WHOLE]
    assert len(names) > 50
    for name in names:
        key, database = name.split(" of database ")
        with client_of(store, int(database)) as client:
            elements = described(WHOLE[key.split()[0]](client, key))
            assert (len(elements), digest(json.dumps(elements).encode())) == (meant[name]["length"], meant[name]["all"])
            assert meant[name]["end"] == expiry_of(client, key)


def check_locks(store, meant):
    for name, holders in meant["permits"].items():
        found = [(one.host, one.pid, one.token) for one in store.semaphore(name, 1).owners()]
        assert found == [(one["host"], one["pid"], one["token"]) for one in holders.values()]
    for name, holder in meant["revoked holders"].items():
        kind, number = name.split()
        assert getattr(store, kind)(f"revoked {number}").owner().token == holder["token"]
    end_pause_of_locks(store)
    with store.lock("revoked and released 2", timeout=HANG_S) as lock:
        assert lock.token > max(holder["token"] for holder in meant["revoked holders"].values())
    assert store["prices/fee"].decode() == meant["fee"]
    assert store.json["tenure:schedule:handed back"]["handed_back"] == meant["handed back"][2]


def check_cached_results(store):
    """This build must derive the same cache keys, or invalidation would miss the stored results."""

    def cached(name, function, **options):
        return store.cached(name=name, ttl=HANG_S, timeout=HANG_S, **options)(function)

    by_value = cached("__main__.cached_functions.<locals>.unnamed", lambda value: ["computed"])
    assert {by_value(value)[0] for value in ARGUMENTS} == {STORED}
    by_value.invalidate(DAY)
    assert by_value(DAY) == ["computed"]
    assert cached("shapes", lambda a, /, b=2, *more, c=3, **named: "computed")(2, 5, 6, y=9, z=8, c=7) == STORED
    pickled = cached("pickled", lambda n: "computed", serializer="pickle", database=14)
    assert pickled(1) == (STORED, {"price": decimal.Decimal("9.90"), "day": DAY, "pair": (1, 2)})
    results = {name: cached(name, lambda n: "computed")(2) for name in ("endless", "nothing", "short", "invalidated")}
    assert results == {"endless": STORED, "nothing": None, "short": "computed", "invalidated": "computed"}


@pytest.mark.parametrize("name", ["trims", "backup"])
def test_reads_recorded_trimmed_collections(sample: Sample, name: str) -> None:
    with opened(sample, name) as store:
        check_collections(store, sample.contents[name])


@pytest.mark.parametrize("name", ["locks", "backup", "backup-of-postgresql"])
def test_reads_recorded_permits_and_revocations(sample: Sample, name: str) -> None:
    with opened(sample, name) as store:
        check_locks(store, sample.contents[name])


def test_reads_recorded_cached_results(sample: Sample) -> None:
    with opened(sample, "cached") as store:
        check_cached_results(store)


@pytest.mark.parametrize("name", ["backup", "backup-of-postgresql"])
def test_restore_leaves_out_recorded_cached_results(sample: Sample, name: str) -> None:
    with opened(sample, name) as store:
        assert store.cached(name="endless", ttl=HANG_S, timeout=HANG_S)(lambda n: "computed")(2) == "computed"


def test_reads_recorded_evictable_and_protected_databases(sample: Sample) -> None:
    meant = sample.contents["marks"]
    with opened(sample, "marks") as store, client_of(store) as client:
        store.get("any")  # catch up first, because CONFIG GET is not linearizable
        assert client.config_get(*meant["policy"]) == meant["policy"] | {"evictable-databases": "4,6"}
        client.config_set("evictable-databases", "2,4,8")
        data = {number: Database(store._backend, number) for number in (1, 2, 3, 4, 6, 8)}
        for database in data.values():
            database.write(b"SET", b":1:page", b"", b"EX", b"3600")
        client.config_set("maxmemory", 1)
        assert [number for number, database in data.items() if database.get(b":1:page", None) is None] == [1, 3, 8]


def test_reads_recorded_django_cache_keys_and_ttls(sample: Sample) -> None:
    with opened(sample, "django") as store, client_of(store, 1) as client:
        assert sample.contents["django"]["keys"] == {
            described(key): expiry_of(client, key) for key in client.scan_iter()
        }


def test_reads_recorded_python_state_machine(sample: Sample) -> None:
    class Counts(dict):
        def apply(self, batch):
            for name in (command.data.decode() for command in batch):
                self[name] = self.get(name, 0) + 1
            return [None] * len(batch)

        def snapshot(self):
            return [json.dumps(self).encode()]

        def restore(self, pieces):
            self.clear()
            self.update(json.loads(b"".join(pieces)))

    alone = {"member_id": 1, "members": {1: "127.0.0.1:0"}, "config": CONFIG}
    with Coordinator(NativeEngine(Counts(), directory=sample.folder / "machine", cluster_id="stock", **alone)) as stock:
        assert stock.read(dict, timeout=HANG_S) == sample.contents["machine"]["stock"]


def test_restores_each_group_from_recorded_backup(sample: Sample) -> None:
    run_tenure("restore", sample.folder / "backup-of-groups", sample.folder / "groups", "--cluster", "groups")
    alone = {"member_id": 1, "members": {1: "127.0.0.1:0"}, "config": CONFIG, "groups": 4}
    with NativeEngine(KeyValueMachine(), directory=sample.folder / "groups", cluster_id="groups", **alone) as engine:
        engine.wait_for_leader(timeout=HANG_S)
        found = [described(dict(group.kv.items())) for group in ShardedCoordinator.over(engine).groups]
        assert found == sample.contents["backup-of-groups"]["of each group"]


def test_reads_both_stores_from_recorded_postgresql_dump(sample: Sample) -> None:
    meant = sample.contents["postgresql.sql.gz"]
    with postgresql_server.Server() as server:
        dump = server.folder / "dump.sql"
        dump.write_bytes(gzip.decompress((sample.folder / "postgresql.sql.gz").read_bytes()))
        server.tool("psql", "-X", "-v", "ON_ERROR_STOP=1", "-c", "SET ROLE app", "-f", dump)
        with tenure.open(server.url, failover_pause_s=0.1, config=CONFIG, create=False) as store:
            check_cached_results(store)
            check_locks(store, meant)
            assert described(store["ballast"]) == meant["ballast"]
        with tenure.open(f"{server.url}&name=eu", config=CONFIG, create=False) as store:
            assert described(dict(store.items())) == meant["the second store"]
