"""A client reads `read_mostly` prefixes from its own memory, and the writers there are told the truth."""

import asyncio
import contextlib
import dataclasses
import os
import socket
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
import redis
from click.testing import CliRunner
from tests.harness.local_cluster import LocalCluster
from tests.harness.platforms import AZURE
from tests.harness.ports import free_port
from tests.harness.redis_limits import long_time_limits
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire

import tenure
import tenure.admin
from tenure._api import lease_waits
from tenure._api.read_mostly import LeaseState
from tenure._api.watch_starts import WatchStart, pending_starts
from tenure._core.clock import now_ns
from tenure._observation.families import format_metrics
from tenure._observation.leased_prefixes import client_read_counts
from tenure._observation.metrics import process_metrics
from tenure._remote import leases
from tenure._store.lease_control import client_leases_of, simulate_lease_clock
from tenure.admin.client import ask_status
from tenure.admin.report import metrics_text
from tenure.cli.status import status
from tenure.engine._runtime import default_reads
from tenure.errors import Closed, InvalidArgument, SpansGroups, Timeout


@dataclasses.dataclass
class Role:
    level: int


def is_hit(store, read) -> bool:
    hits, misses = client_read_counts(store._groups.backends)
    read()
    return client_read_counts(store._groups.backends) == (hits + 1, misses)


def until_hit(store, read) -> None:
    wait_until(lambda: is_hit(store, read), "the read comes from memory")


class Scene:
    """Three members, and a reader with a lease on "f/". Only `end_leases` moves the leader's clock for leases."""

    def __init__(self, cluster: LocalCluster, reader) -> None:
        self.cluster, self.reader, self._now_ns = cluster, reader, now_ns()
        self.leader, self.follower = cluster.stores[1], cluster.stores[2]
        self.leader.set("f/a", b"1")
        self.lease()

    def pass_time(self, seconds: float) -> None:
        self._now_ns += int(seconds * 1e9)
        simulate_lease_clock(self.cluster.machines[1], self._now_ns)

    def lease(self) -> None:
        wait_until(lambda: self.pass_time(0.1) or is_hit(self.reader, lambda: self.reader.get("f/a")))

    def delayed_writes(self) -> int:
        return client_leases_of(self.cluster.machines[1])[1]

    def end_leases(self) -> None:
        """Wait until a write has stopped the renewals, and the reader's lease has really ended."""
        wait_until(self.delayed_writes)
        time.sleep(0.5)
        self.pass_time(0.5)

    def port(self, id: int) -> int:
        return int(self.cluster.engines[id].redis_address.rpartition(":")[2])


@pytest.fixture
def scene(request):
    with LocalCluster(3, redis=True, io_threads=getattr(request, "param", 0)) as cluster:
        addresses = [cluster.engines[id].redis_address for id in (2, 3, 1)]
        with tenure.connect(addresses, read_mostly=["f/"], timeout=HANG_S) as reader:
            yield Scene(cluster, reader)


@pytest.fixture
def little_time(monkeypatch):
    """Make `HANG_S` count as too short for the end of a lease, so that no test depends on the machine's speed."""
    monkeypatch.setattr(lease_waits, "COMMIT_S", HANG_S)
    for module in ("_api.lease_waits", "_remote.backend"):
        monkeypatch.setattr(f"tenure.{module}.HURRIED_BELOW_S", 2 * HANG_S)


@pytest.fixture(scope="module", params=[(1,), (1, 1, 1)], ids=["one group", "three groups"])
def served(request, tmp_path_factory):
    with ServedGroups(tmp_path_factory.mktemp("served"), request.param) as served:
        yield served


# --------------------------------------------------------------------------------------------------------------- reads


def test_every_plain_read_comes_from_memory(served):
    keys = [f"reads/{number}" for number in range(9)]
    with served.connect(read_mostly=["other/", "reads/", "roles/"]) as store:
        store.set_many(dict.fromkeys(keys, b"1"))
        (roles := store.records("roles/", Role))["ann"] = Role(3)
        reads = [
            (lambda: store.get(keys[0]), b"1"),
            (lambda: store.get("reads/absent", 7, timeout=timedelta(seconds=5), max_age=2), 7),
            (lambda: store[keys[1].encode()], b"1"),
            (lambda: keys[2] in store, True),
            (lambda: store.exists("reads/absent", timeout=5), False),
            (lambda: store.ttl(keys[3]), float("inf")),
            (lambda: store.get_many([*keys, "reads/absent"], timeout=5), [b"1"] * 9 + [None]),
            (lambda: store.json.get(keys[4], max_age=1), 1),
            (lambda: roles.get("ann"), Role(3)),
            (lambda: asyncio.run(store.aio.get(keys[5], timeout=5)), b"1"),
            (lambda: asyncio.run(store.aio.get_many(keys)), [b"1"] * 9),
            (lambda: asyncio.run(store.aio.exists(keys[6])), True),
            (lambda: asyncio.run(store.aio.json.get(keys[7])), 1),
        ]
        for read, expected in reads:
            until_hit(store, read)
            assert read() == expected
    with pytest.raises(Closed):
        store.get(keys[0])


@pytest.mark.parametrize("served", [(1, 1, 1)], indirect=True, ids=["three groups"])
def test_view_of_one_group_reads_from_memory_and_still_refuses_other_groups_keys(served):
    own, foreign = (served.name_in(group, "of/") for group in (0, 1))
    with served.connect(read_mostly=["of/"]) as store:
        view = store.of(own)
        for read in (
            view.get,
            view.exists,
            lambda key: view.get_many([key]),
            lambda key: asyncio.run(view.aio.get(key)),
        ):
            until_hit(view, lambda read=read: read(own))
            for _ in range(3):
                with pytest.raises(SpansGroups):
                    read(foreign)
                time.sleep(0.1)


def test_write_is_seen_at_once_and_keys_with_a_ttl_are_never_kept(served):
    keys = [served.name_in(group, "seen/") for group in range(len(served.groups))]
    with served.connect(read_mostly=["seen/"]) as reader, served.connect() as writer:
        writer.set("seen/ttl", b"1", ex=1000)
        wait_until(lambda: reader.get("seen/ttl") and is_hit(reader, lambda: reader.get_many(keys)))
        writer.set("seen/ttl", b"2", ex=1000)
        assert reader.get("seen/ttl") == b"2"
        writer.set_many(dict.fromkeys(keys, b"new"))
        assert reader.get_many(keys) == [b"new"] * len(keys)


def test_forked_child_renews_its_own_leases(served):
    with served.connect(read_mostly=["fork/"]) as store:
        until_hit(store, lambda: store.get("fork/a"))
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if pid == 0:
            status = 1
            with contextlib.suppress(BaseException):
                time.sleep(0.5)
                until_hit(store, lambda: store.get("fork/b"))
                status = 0
            os._exit(status)
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0


def test_hit_does_not_overtake_the_start_of_a_watch(scene):
    pending_starts.add(start := WatchStart(object()))
    try:
        assert not is_hit(scene.reader, lambda: scene.reader.get("f/a"))
    finally:
        pending_starts.discard(start)


@pytest.mark.parametrize(("clock", "earlier_s"), [("now_s", 0.39), ("wall_s", 0.42)])  # the wall clock is coarse
def test_lease_counts_from_before_the_request_on_either_clock(scene, monkeypatch, clock, earlier_s):
    """Each request seems to have been sent so long ago that only the margin for clock rates is left of its lease."""
    real = getattr(leases, clock)
    monkeypatch.setattr(leases, clock, lambda: real() - earlier_s)
    monkeypatch.setattr(leases, "RENEW_EVERY_S", 0.01)
    time.sleep(0.5)
    for _ in range(50):
        assert not is_hit(scene.reader, lambda: scene.reader.get("f/a"))
        time.sleep(0.005)


def test_values_of_an_earlier_period_are_dropped(scene):
    with ThreadPoolExecutor() as pool:
        write = pool.submit(scene.follower.set, "f/a", b"2")
        scene.end_leases()
        write.result()
    scene.lease()
    assert scene.reader.get("f/a") == b"2"


def test_values_are_dropped_once_they_exceed_the_limit(scene, monkeypatch):
    (lease,) = scene.reader._backend.leases.leases
    monkeypatch.setattr(leases, "MAX_BYTES", 3 * leases.ENTRY_BYTES)
    for key in ("f/b", "f/c", "f/d"):
        until_hit(scene.reader, lambda key=key: scene.reader.get(key))
    assert list(lease.values) == [b"f/d"]
    until_hit(scene.reader, lambda: scene.reader.get("f/a"))
    assert list(lease.values) == [b"f/d", b"f/a"]


# ------------------------------------------------------------------------------------------------------------- writers


@pytest.mark.usefixtures("little_time")
def test_write_with_too_little_time_raises_timeout_and_a_retry_succeeds(scene):
    with tenure.connect(scene.cluster.engines[2].redis_address) as client:
        for store in (client, scene.leader, scene.follower):
            for write in (
                lambda store=store: store.increment("f/a", timeout=HANG_S),
                lambda store=store: asyncio.run(store.aio.set("f/a", b"9", timeout=HANG_S)),
                lambda store=store: store.run(lambda tx: tx.set("f/a", b"9"), timeout=HANG_S),
            ):
                with pytest.raises(Timeout, match=r"nothing was written.*`read_mostly` prefix 'f/'"):
                    write()
            assert store.increment("other", timeout=HANG_S)
        scene.end_leases()
        assert client.increment("f/a", timeout=HANG_S) == 2


@pytest.mark.usefixtures("little_time")
def test_worker_of_a_shared_store_is_told_the_truth_too(tmp_path):
    port = free_port()
    with (
        tenure.open(tmp_path, redis=f"127.0.0.1:{port}", shared=True, config=STABLE) as worker,
        tenure.open(f"tenure://127.0.0.1:{port}?read_mostly=f/") as reader,
    ):

        def is_refused() -> bool:
            until_hit(reader, lambda: reader.get("f/a"))
            before = worker.get("f/a")
            with contextlib.suppress(Timeout):
                return not worker.increment("f/a", timeout=HANG_S)  # the lease has lapsed on a slow machine
            return worker.get("f/a") == before

        wait_until(is_refused)


@pytest.mark.usefixtures("little_time")
def test_commit_over_groups_names_the_prefix_and_stops_the_renewals_in_all_of_them(served):
    keys = [served.name_in(group, "commit/") for group in range(len(served.groups))]
    with served.connect(read_mostly=["commit/"]) as reader, served.connect() as writer:

        def refusal() -> Timeout | None:
            until_hit(reader, lambda: reader.get_many(keys))
            try:
                return writer.set_many(dict.fromkeys(keys, os.urandom(8)), timeout=HANG_S)
            except Timeout as error:
                return error

        assert "'commit/'" in str(wait_until(refusal))
        for backend in reader._groups.backends:
            wait_until(lambda backend=backend: backend.leases.states[b"commit/"] is LeaseState.RECENT_WRITES)


def test_only_writes_under_the_prefix_wait(scene):
    async def write(client) -> None:
        waiting = asyncio.create_task(client.aio.set("f/a", b"2"))
        await asyncio.to_thread(wait_until, scene.delayed_writes)
        await client.aio.set("other", b"2")
        async with client.aio.lock("f/a"):
            assert (waiting.done(), await client.aio.get("f/a")) == (False, b"1")
        await asyncio.to_thread(scene.end_leases)
        await waiting

    with tenure.connect(scene.cluster.engines[2].redis_address, timeout=HANG_S) as client:
        asyncio.run(write(client))
    assert scene.reader.get("f/a") == b"2"


@long_time_limits()
def test_script_that_runs_long_enough_to_pause_waits_too(scene):
    script = "for _ = 1, 3000000 do end return redis.call('INCR', 'f/a')"
    with redis.Redis("127.0.0.1", scene.port(1), socket_timeout=HANG_S) as client, ThreadPoolExecutor() as pool:
        write = pool.submit(client.eval, script, 0)
        wait_until(lambda: write.done() or scene.delayed_writes())
        assert (write.done(), scene.leader.get("f/a")) == (False, b"1")
        scene.end_leases()
        assert write.result() == 2


@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_locks_do_not_wait_behind_an_ephemeral_key_under_the_prefix(scene, member):
    async def take(client) -> None:
        async def register() -> None:
            async with client.aio.ephemeral("f/worker", b"up", ttl=1000):
                assert await scene.reader.aio.get("f/worker") == b"up"

        waiting = asyncio.create_task(register())
        await asyncio.to_thread(wait_until, scene.delayed_writes)
        async with client.aio.lock("other", timeout=HANG_S):
            assert not waiting.done()
        await asyncio.to_thread(scene.end_leases)
        await waiting

    with tenure.connect(scene.cluster.engines[member].redis_address, timeout=HANG_S) as client:
        asyncio.run(take(client))


def test_cancelled_ephemeral_key_leaves_nothing_behind(scene):
    async def create(client) -> None:
        async def hold() -> None:
            async with client.aio.ephemeral("f/worker", b"up", ttl=1000):
                pytest.fail("the key was created under a lease")

        task = asyncio.create_task(hold())
        await asyncio.to_thread(wait_until, scene.delayed_writes)
        task.cancel()
        await asyncio.wait([task])
        await asyncio.to_thread(scene.end_leases)
        await asyncio.to_thread(client.set, "f/later", b"")
        await asyncio.to_thread(wait_until, lambda: "f/worker" not in client)

    with tenure.connect(scene.cluster.engines[2].redis_address, timeout=HANG_S) as client:
        asyncio.run(create(client))


@pytest.mark.parametrize("scene", [0, 2], indirect=True, ids=["loop", "io_threads"])
@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_library_that_gives_up_and_resends_has_its_pipeline_applied_once(scene, member):
    # The member does not begin a PING before it has answered the writes, nor more than 1,024 commands at once.
    for between in ([], [("GET", "f/a")], [("PING",)], [("INCR", "many")] * 3000):
        with redis.Redis("127.0.0.1", scene.port(member), socket_timeout=HANG_S) as client:
            delayed, connection = scene.delayed_writes(), client.connection_pool.get_connection()
            connection.send_packed_command(connection.pack_commands([("INCR", "f/a"), *between, ("INCR", "behind")]))
            begun = min(1 if between == [("PING",)] else 2 + len(between), 1024)
            wait_until(lambda delayed=delayed: scene.delayed_writes() > delayed)
            wait_until(lambda begun=begun: scene.leader.engine.status().counters["waiting"] == begun)
            time.sleep(0.03)
            connection.disconnect()
        wait_until(lambda: scene.leader.engine.status().counters["waiting"] == 0)
    with Wire(scene.port(member)) as wire:
        wire.pipeline("INCR f/a; INCR behind")
        wait_until(lambda: scene.leader.engine.status().counters["waiting"] == 2)
        scene.end_leases()
        assert [wire.reply(), wire.reply()] == [2, 1]
    assert "many" not in scene.leader


@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_other_clients_that_close_without_a_reply_still_write(scene, member):
    greetings = ["PING", "CLIENT SETINFO LIB-NAME ioredis", "CLIENT SETINFO LIB-NAME redis-py"]
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(scene.port(member))) for _ in greetings]
        for wire, greeting in zip(wires, greetings, strict=True):
            assert isinstance(wire.run(greeting)[0], Status)
            wire.pipeline(("CLIENT REPLY OFF; " if greeting.endswith("py") else "") + "INCR f/a; INCR behind")
        wait_until(lambda: scene.delayed_writes() >= len(wires))
        time.sleep(0.06)
        wires[0].socket.shutdown(socket.SHUT_WR)
        for wire in wires[1:]:
            wire.close()
        scene.end_leases()
        assert all(isinstance(wires[0].reply(), int) for _ in range(2))
    wait_until(lambda: scene.leader.get_many(["f/a", "behind"]) == [b"4", b"3"])


# ------------------------------------------------------------------------------------------------------------- reports


def test_status_and_metrics_say_whether_a_prefix_is_leased(scene):
    with tenure.admin.serve(scene.leader) as endpoint:
        address = f"127.0.0.1:{endpoint.port}"

        def shows(state: str, words: str) -> bool:
            scene.reader.get("f/a")
            series = f'group="0",prefix="f/",state="{state}"'.split(",")
            return f"read_mostly f/: {words}" in CliRunner().invoke(status, [address]).output and all(
                any(line.startswith(name) and all(label in line for label in series) for line in text.splitlines())
                for name, text in (
                    ("tenure_leased_prefix_state", metrics_text(ask_status(address))),
                    ("tenure_read_mostly_state", format_metrics(process_metrics(scene.reader))),
                )
            )

        wait_until(lambda: shows("leased", "leased"))
        with ThreadPoolExecutor() as pool:
            pool.submit(scene.leader.set, "f/a", b"2")
            scene.end_leases()
        wait_until(lambda: shows("recent_writes", "not leased: it has been written recently"))
        assert ask_status(address)["lease_delayed_writes"] > 0
    hits, misses = client_read_counts(scene.reader._groups.backends)
    text = format_metrics(process_metrics(scene.reader))
    assert f'tenure_read_mostly_hits_total{{pid="{os.getpid()}"}} {hits}' in text
    assert f'tenure_read_mostly_misses_total{{pid="{os.getpid()}"}} {misses}' in text


@pytest.mark.parametrize("prefixes", ["flags/", [""], ["tenure:"], ["x" * 128], [f"{n:02}" for n in range(65)]])
def test_prefix_that_can_never_be_leased_is_refused(prefixes):
    with pytest.raises(InvalidArgument, match="read_mostly"):
        tenure.connect("127.0.0.1:1", read_mostly=prefixes)
    with pytest.raises(InvalidArgument, match="read_mostly"):
        tenure.open("tenure://127.0.0.1:1", read_mostly=prefixes)


def test_client_whose_clock_may_stop_reads_over_the_network_unless_it_chooses(scene, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(default_reads, "SYSFS", AZURE.write_sysfs(tmp_path / "sys"))
    url = f"tenure://127.1:{scene.port(1)}?read_mostly=f/"  # to tenure, this name could be another machine's
    with tenure.open(url) as wary, tenure.open(url, config=tenure.Config(reads="lease")) as chosen:
        assert "`read_mostly` is ignored" in caplog.text
        wait_until(lambda: wary.get("f/a") and is_hit(chosen, lambda: chosen.get("f/a")))
        assert wary._backend.monitor.leased_prefixes()[:2] == ({b"f/": LeaseState.CLIENT_CLOCK}, 0)
