"""After a restore, a recovery or an import, nothing that the earlier store has issued is issued or accepted again."""

import contextlib

import pytest
from redis import ResponseError
from tests.harness.dynamo import Database, refused
from tests.harness.dynamo_streams import iterator, records
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.restores import end_pause_of_locks
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.adapters.space import StoreSpace
from tenure.coordinator import ShardedCoordinator
from tenure.errors import Compacted, Conflict
from tenure.migration import dump_file

from .jumps import recover, restore, run
from .servers import Client

MAX_EXACT_DOUBLE = 2**53


def next_token(store):
    with store.lock("ledger", timeout=HANG_S) as lock:
        return lock.token


def write_and_watch(store, count):
    """Return the cursor after `count` watched writes."""
    with store.watch("mail/") as changes:
        for number in range(count):
            store[f"mail/{number}"] = b"unread"
            cursor = changes.next(HANG_S).place
    return cursor


def expect_compacted(store, cursor):
    with pytest.raises(Compacted):
        store.watch("mail/", after=cursor).next(HANG_S)


@pytest.fixture(params=[restore, recover])
def go_back(request, tmp_path):
    with tenure.open(tmp_path / "data") as store:
        store["stock"] = b"5"
    return request.param(tmp_path / "data", tmp_path)


def test_tokens_rise_and_old_cursors_are_refused(tmp_path, go_back):
    with tenure.open(tmp_path / "data") as store:
        cursor, token = write_and_watch(store, 5), next_token(store)
    arguments, address = go_back(), free_addresses([1])[1]
    for _ in range(2):  # the second start replays the jump
        with tenure.open(tmp_path / "data", redis=address, **arguments) as store, tenure.connect(address) as client:
            with store.snapshot() as first_read:
                assert first_read.version > token
            write_and_watch(store, 10)
            expect_compacted(store, cursor)
            expect_compacted(client, cursor)
            end_pause_of_locks(store)
            previous, token = token, next_token(store)
            assert previous < token < MAX_EXACT_DOUBLE


def test_transaction_and_watch_of_a_client_end_with_the_earlier_life(tmp_path, go_back):
    address = free_addresses([1])[1]
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(tenure.connect(address, timeout=HANG_S))
        earlier = stack.enter_context(tenure.open(tmp_path / "data", redis=address))
        earlier["stock"] = b"50"
        changes = client.watch()

        def sell_one():
            with client.transaction() as transaction:
                transaction["stock"] = b"%d" % (int(transaction["stock"]) - 1)
                earlier.close()
                stack.enter_context(tenure.open(tmp_path / "data", redis=address, **go_back()))

        with pytest.raises(Conflict):
            sell_one()
        assert client["stock"] == b"5"
        with pytest.raises(Compacted):
            changes.next(HANG_S)


def test_dynamodb_stream_refuses_earlier_positions_and_repeats_no_number(tmp_path):
    @contextlib.contextmanager
    def tables(**arguments):
        with (
            tenure.open(tmp_path / "data", **arguments) as store,
            contextlib.closing(Database(StoreSpace(store.coordinator))) as database,
        ):
            yield database

    def put_and_list(database, name):
        database.put(p=name)
        return [record["dynamodb"]["SequenceNumber"] for record in records(database)["Records"]]

    with tables() as database:
        database.table(StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
        database.put(p="saved")
    go_back = restore(tmp_path / "data", tmp_path)
    with tables() as database:
        earlier, bookmark = put_and_list(database, "undone"), iterator(database, "LATEST")
    with tables(**go_back()) as database:
        later = put_and_list(database, "new")
        assert len(later) == 2
        assert min(map(int, later)) > max(map(int, earlier))
        with refused("TrimmedDataAccessException"):
            records(database, bookmark)
        with refused("TrimmedDataAccessException"):
            iterator(database, "AFTER_SEQUENCE_NUMBER", SequenceNumber=earlier[-1])
        after_first = iterator(database, "AFTER_SEQUENCE_NUMBER", SequenceNumber=later[0])
        assert [record["dynamodb"]["Keys"] for record in records(database, after_first)["Records"]] == [
            {"p": {"S": "new"}}
        ]


def test_file_that_is_restored_twice_gives_the_later_cluster_higher_tokens(tmp_path):
    tenure.open(tmp_path / "data", cluster="shop").close()
    run("backup", tmp_path / "backup", "--url", tmp_path / "data")
    for name in ("second", "first"):  # the order of the starts counts, not that of the restores
        for id in (1, 2, 3):
            run("restore", tmp_path / "backup", tmp_path / f"{name}-{id}", "--id", id, "--members", "1,2,3")
    tokens, cursor = [], None
    for name in ("first", "second"):
        common = {"cluster": "shop", "members": free_addresses([1, 2, 3]), "config": FAILOVER}
        with contextlib.ExitStack() as stack:
            stores = [
                stack.enter_context(tenure.open(tmp_path / f"{name}-{id}", member_id=id, **common)) for id in (1, 2, 3)
            ]
            end_pause_of_locks(stores[0])
            tokens += map(next_token, stores)
            later_cursor = write_and_watch(stores[0], 3 if cursor is None else 6)
            for store in stores if cursor else ():
                expect_compacted(store, cursor)
            cursor = later_cursor
    assert tokens == sorted(set(tokens))


def test_every_group_of_a_host_jumps(tmp_path):
    def versions(cluster):
        for group in cluster.engines[1].groups:
            group.linearizable_read(timeout=HANG_S)
        return [group.state_machine.version for group in cluster.engines[1].groups]

    with LocalCluster(1, directory=tmp_path, groups=3) as cluster:
        ShardedCoordinator.over(cluster.engines[1]).kv["key"] = b"1"
        cluster.stop(1)
        run("backup", tmp_path / "backup", "--url", tmp_path / "1")
        run("restore", tmp_path / "backup", tmp_path / "restored")
        cluster.start(1, directory=tmp_path / "restored")
        assert min(versions(cluster)) > 10**15


@pytest.fixture
def source(tmp_path):
    """A store that has issued more tokens than a new one, and its URL."""
    address = free_addresses([1])[1]
    with tenure.open(tmp_path / "source", redis=address) as store:
        write_and_watch(store, 30)
        yield store, f"redis://{address}"


@pytest.mark.parametrize("way", ["server", "file", "file without a version"])
def test_import_makes_the_target_skip_the_versions_of_the_source(source, tmp_path, way, monkeypatch):
    store, origin = source
    # As if the source's clock were years ahead. Only a recorded version can reveal that.
    ahead = 0 if way == "file without a version" else 2 * 10**15
    with Client(origin.rpartition(":")[2]) as client:
        assert client("TENURE.JUMP", ahead) == b"OK"
    cursor, token = write_and_watch(store, 1), next_token(store)
    if way != "server":
        if not ahead:
            encode = dump_file.records
            monkeypatch.setattr(dump_file, "records", lambda libraries, entries, _: encode(libraries, entries, {}))
        run("export", origin, origin := tmp_path / "dump.rdb")
    with LocalCluster(3, redis=True) as cluster:
        url = f"redis://{cluster.followers[0].engine.redis_address}"
        assert "warning" not in run("import", origin, url).output
        with cluster.leader.lock("ledger", timeout=0) as lock:  # an import causes no pause
            assert lock.token > token
        for target in cluster.stores.values():
            assert target["mail/0"] == b"unread"
            expect_compacted(target, cursor)
        wait_until(lambda: len({machine.state_hash for machine in cluster.machines.values()}) == 1)


def test_watch_reports_edits_after_an_import(source, member, cluster):
    """The notes from which watches learn an edit's result are found by version."""
    store = cluster.followers[0]
    store.append("diary", b"before")
    with store.watch("diary") as earlier:
        run("import", source[1], member.url)
        with pytest.raises(Compacted):
            earlier.next(HANG_S)
    with store.watch("diary") as later:
        store.append("diary", b", after")
        store.append("diary", b"wards")
        assert [later.next(HANG_S).value for _ in range(2)] == [b"before, after", b"before, afterwards"]


def test_import_from_redis_leaves_the_watches_of_the_target_alone(start, member, cluster, tmp_path):
    redis = start()
    redis("SET mail/1 unread")
    redis("SAVE")
    with cluster.leader.watch("mail/") as changes:
        run("import", redis.url, member.url)
        run("import", redis.dump_file, member.url)
        cluster.leader["mail/2"] = b"unread"
        assert [changes.next(HANG_S).key for _ in range(2)] == [b"mail/1", b"mail/2"]


def test_target_that_cannot_jump_refuses_a_server_but_takes_a_file(source, tmp_path):
    address = free_addresses([1])[1]
    with tenure.open(tmp_path / "target", redis=address) as target, Client(address.rpartition(":")[2]) as client:
        client("ACL SETUSER importer on >sesame ~* +@all -tenure.jump")
        url = f"redis://importer:sesame@{address}"
        assert "export the keys to a file" in run("import", source[1], url, code=2).output
        assert not list(target.keys())
        run("export", source[1], tmp_path / "dump.rdb")
        assert "tokens of locks may go down" in run("import", tmp_path / "dump.rdb", url).output
        assert target["mail/0"] == b"unread"


@pytest.mark.parametrize("version", [-1, MAX_EXACT_DOUBLE, "soon"])
def test_jump_refuses_a_version_that_is_out_of_range(member, version):
    with pytest.raises(ResponseError, match="out of range"):
        member("TENURE.JUMP", version)
