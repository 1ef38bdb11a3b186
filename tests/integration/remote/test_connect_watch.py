"""A `tenure.connect` watcher reports the same changes as a local watcher."""

import asyncio
import contextlib
import dataclasses
from itertools import islice, pairwise

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.errors import Closed, Compacted, InvalidArgument


@pytest.fixture
def member(tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as store:
        yield store


@pytest.fixture
def client(member):
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as connected:
        yield connected


def command(client, text):
    return client._backend.query(text.encode().split(), None)


def test_local_and_remote_watchers_agree_and_can_resume_from_any_change(member, client):
    member.set_many({"k:grown": b"a", "k:old": b"moved"})
    watching = client.watch("k:")
    member.set_many({"k:a": b"1", "other": b"2", "k:b": b"3"})
    member.delete("k:a")
    member.append("k:grown", b"b")
    command(client, "RENAME k:old k:new")
    member["k:last"] = b""
    seen = list(islice(watching, 7))
    assert [change[:2] for change in seen] == [
        (b"k:a", b"1"), (b"k:b", b"3"), (b"k:a", None), (b"k:grown", b"ab"), (b"k:old", None), (b"k:new", b"moved"),
        (b"k:last", b""),
    ]  # fmt: skip
    for before, expected in pairwise(seen):
        assert next(member.watch("k:", after=before.place)) == next(client.watch("k:", after=before.place)) == expected
    client.close()
    with pytest.raises(Closed):
        next(watching)


def test_watch_paginates_large_writes_and_raises_compacted_for_old_versions(member, client):
    begin = member.snapshot().version
    watching = client.watch()
    for turn in range(4):  # more than the journal holds
        pairs = {b"%02d" % number: bytes([turn]) * 50_000 for number in range(30)}
        member.set_many(pairs)
        assert [change[:2] for change in islice(watching, 30)] == list(pairs.items())
    with pytest.raises(Compacted):
        next(client.watch(after=begin))
    with pytest.raises(InvalidArgument):
        next(client.watch(after=-1))
    command(client, "FLUSHDB")
    with pytest.raises(Compacted):
        next(watching)


@pytest.mark.parametrize("kind", ["member", "connected", "shared"])
def test_cursor_ahead_of_the_store_raises_compacted(member, client, tmp_path, kind):
    async def first_change(after):
        async with asyncio.timeout(HANG_S):
            return await anext(store.aio.watch(after=after))

    with contextlib.ExitStack() as stack:
        store = {"member": member, "connected": client}.get(kind)
        store = store or stack.enter_context(tenure.open(tmp_path / "shared", shared=True, config=STABLE))
        store["k"] = b"1"
        version = store.snapshot().version
        for beyond in (version + 1000, (version + 1000, 1)):
            with pytest.raises(Compacted):
                asyncio.run(first_change(beyond))
            with pytest.raises(Compacted):
                next(store.watch(after=beyond))
        store["k"] = b"2"
        assert next(store.watch(after=version)).value == asyncio.run(first_change(version)).value == b"2"


def test_settings_and_watchers_detect_a_recreated_store(tmp_path):
    address = free_addresses([1])[1]
    with tenure.connect(address, timeout=HANG_S) as client:
        with tenure.open(tmp_path / "old", redis=address, config=STABLE) as old:
            for number in range(50):
                old.json["app/n"] = number
            settings = client.settings("app/", dataclasses.make_dataclass("Model", [("n", int, 0)]))
            watching = client.watch()
        with tenure.open(tmp_path / "new", redis=address, config=STABLE) as new:
            new.json["app/n"] = -1
            wait_until(lambda: settings.n == -1)
            with pytest.raises(Compacted):
                next(watching)


def test_async_watcher_starts_from_the_current_version(member, client):
    async def first_change():
        member["n"] = b"0"
        waiting = asyncio.ensure_future(anext(client.aio.watch()))
        while not waiting.done():
            await member.aio.increment("n")
        return waiting.result()

    assert int(asyncio.run(first_change()).value) > 0


def test_watcher_fails_over_to_another_member():
    with LocalCluster(3, redis=True) as cluster:
        addresses = [store.engine.redis_address for store in (cluster.leader, *cluster.followers)]
        with tenure.connect(addresses, timeout=HANG_S) as client:
            watching = client.watch()
            client.increment("n")
            assert next(watching).value == b"1"
            client.increment("n")
            cluster.stop(cluster.leader_id())
            client.increment("n")
            assert [change.value for change in islice(watching, 2)] == [b"2", b"3"]
