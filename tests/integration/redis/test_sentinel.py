"""Sentinel-aware clients can discover the leader through any member, and follow it after a failover."""

import contextlib
import shutil
import subprocess
from pathlib import Path
from typing import Any
lazy from collections.abc import Iterator

import pytest
import redis
from redis.sentinel import MasterNotFoundError, Sentinel
from tests.harness.node_packages import environment
from tests.harness.processes import Process
from tests.harness.skips import node
from tests.harness.timing import FAILOVER, SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

import tenure
from tenure.engine._notices.memory_limit import default_store_bytes

from .cluster import client_at, cluster
lazy from .cluster import Member, Members

PROGRAMS = Path(__file__).parent / "programs"
HOST = b"127.0.0.1"
SWITCH = b"+switch-master"


def address(member: Member) -> list[bytes]:
    return [HOST, str(member.port).encode()]


def by_name(port: int, name: str = "mymaster") -> object:
    with Wire(port) as wire:
        return wire.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)


def everybody_knows(made: Members, leader: Member) -> None:
    alive = [m for m in made.members.values() if m.open]
    wait_until(lambda: all(by_name(m.port) == address(leader) for m in alive))


def test_every_member_reports_the_leader_and_the_followers(shared: Members) -> None:
    leader = shared.leader()
    everybody_knows(shared, leader)
    others = {m.port for m in shared.members.values() if m is not leader}
    for member in shared.members.values():
        with client_at(member.port, decode_responses=True) as client:
            # A follower is reported as down until up to a second after the member connects to it.
            wait_until(lambda client=client: [one["is_sdown"] for one in client.sentinel_slaves("any")] == [False] * 2)
            assert {one["port"] for one in client.sentinel_slaves("any")} == others
            assert not any(one["is_sdown"] or one["is_disconnected"] for one in client.sentinel_slaves("any"))
            sentinels = {one["port"] for one in client.sentinel_sentinels("any")}
            assert sentinels == {m.port for m in shared.members.values()} - {member.port}
            found = client.sentinel_master("any")
            assert (found["name"], found["ip"], found["port"]) == ("any", "127.0.0.1", leader.port)
            assert (found["num-slaves"], found["num-other-sentinels"], found["quorum"]) == (2, 2, 2)
            assert list(client.sentinel_masters()) == ["mymaster"]
            assert int(str(client.execute_command("SENTINEL", "MYID")), 16) == member.id
            assert str(client.execute_command("SENTINEL", "CKQUORUM", "any")).startswith("OK")


def test_role_and_info_replication_list_the_other_members(shared: Members) -> None:
    leader, follower = shared.leader(), shared.follower()
    everybody_knows(shared, leader)
    with client_at(leader.port) as client, Wire(leader.port) as wire, Wire(follower.port) as other:
        assert client.set("a", 1)

        def told() -> list[Any]:
            answer = wire.call("ROLE")
            assert isinstance(answer, list)
            return answer

        # the members' offsets are reported once a second
        wait_until(lambda: [int(one[2]) for one in told()[2]] == [told()[1]] * 2)
        assert told()[0] == b"master"
        assert {int(one[1]) for one in told()[2]} == {m.port for m in shared.members.values() if m is not leader}
        assert other.call("ROLE") == [b"slave", HOST, leader.port, b"connected", follower.core.gauges()["last_index"]]
        found = client.info("replication")
        assert found["connected_slaves"] == 2
        assert {found["slave0"]["port"], found["slave1"]["port"]} == {int(one[1]) for one in told()[2]}
        assert found["slave0"]["state"] == "online"
    with client_at(follower.port) as client:
        found = client.info("replication")
        assert (found["role"], found["master_host"], found["master_port"]) == ("slave", "127.0.0.1", leader.port)
        assert found["master_link_status"] == "up"


def test_redis_py_sentinel_follows_failover(trio: Members) -> None:
    old = trio.leader()
    everybody_knows(trio, old)
    sentinel = Sentinel([("127.0.0.1", m.port) for m in trio.members.values()], socket_timeout=HANG_S)
    master = sentinel.master_for("mymaster", socket_timeout=HANG_S)
    assert master.set("a", 1)
    assert sentinel.discover_master("mymaster") == ("127.0.0.1", old.port)
    assert sentinel.slave_for("mymaster", socket_timeout=HANG_S).get("a") == b"1"
    old.close()
    new = trio.elect()

    def again() -> bool:
        with contextlib.suppress(redis.ConnectionError, redis.TimeoutError, redis.ResponseError):
            return bool(master.set("a", 2))
        return False

    wait_until(again)
    assert sentinel.discover_master("mymaster") == ("127.0.0.1", new.port)
    assert master.info("replication")["member_id"] == new.id
    wait_until(lambda: old.port not in [port for _, port in sentinel.discover_slaves("mymaster")])


def test_get_master_addr_blocks_during_an_election(tmp_path: Path, io_threads: int) -> None:
    with cluster(tmp_path, 3, FAILOVER, is_elected=False, redis_io_threads=io_threads) as made:
        assert by_name(made.members[1].port) in [address(member) for member in made.members.values()]
        old = made.leader()
        asked = next(member for member in made.members.values() if member is not old)
        with Wire(asked.port) as wire:
            wait_until(lambda: str(wire.call("SENTINEL", "SENTINELS", "x")).count("b'sentinel'") == 2)  # none is down
        old.close()
        answers = []
        wait_until(lambda: answers.append(by_name(asked.port)) or answers[-1] != address(old))
        assert answers[-1] in [address(member) for member in made.members.values()]


def test_get_master_addr_returns_nil_after_the_command_timeout(tmp_path: Path, io_threads: int) -> None:
    with cluster(tmp_path, 3, redis_io_threads=io_threads, redis_time_limit_ns=50_000_000) as made:
        made.close()
        alone = made.start(1)
        assert by_name(alone.port) is None
        alone.close()  # skip the convergence check: it cannot apply its log alone


@pytest.fixture
def impatient(tmp_path: Path, io_threads: int) -> Iterator[Members]:
    """Three members with short election and command timeouts."""
    with cluster(tmp_path, 3, FAILOVER, redis_io_threads=io_threads, redis_time_limit_ns=50_000_000) as made:
        yield made
        made.close()  # skip the convergence check: the survivor may have uncommitted entries


def test_no_master_is_reported_without_a_quorum(impatient: Members) -> None:
    last, *others = impatient.members.values()
    wait_until(lambda: by_name(last.port))
    for member in others:
        member.close()
    wait_until(lambda: last.core.gauges()["leader"] == 0 and by_name(last.port) is None)
    with Wire(last.port) as wire:
        assert wire.call("SENTINEL", "MASTERS") == []
        assert isinstance(wire.call("SENTINEL", "MASTER", "x"), Error)
        wait_until(lambda: bytes(wire.call("SENTINEL", "CKQUORUM", "x")).startswith(b"NOQUORUM"))  # type: ignore[arg-type]
        role = wire.call("ROLE")
        assert isinstance(role, list)
        assert role[:4] == [b"slave", b"", 0, b"connect"]
    with pytest.raises(MasterNotFoundError):
        Sentinel([("127.0.0.1", last.port)]).discover_master("mymaster")


def test_member_restarted_on_a_new_port_is_reported_at_that_port(trio: Members) -> None:
    leader = trio.leader()
    away = next(m for m in trio.members.values() if m is not leader)
    everybody_knows(trio, leader)
    away.close()
    back = trio.start(away.id)
    assert back.port != away.port
    with client_at(leader.port) as client:
        wait_until(lambda: back.port in [one["port"] for one in client.sentinel_slaves("x") if not one["is_sdown"]])
        assert away.port not in [one["port"] for one in client.sentinel_slaves("x")]


def test_sentinel_reports_advertised_address_and_cluster_name(tmp_path: Path, io_threads: int) -> None:
    with cluster(
        tmp_path, 1, redis_io_threads=io_threads, redis_reached=(b"redis.example", 6379), redis_name=b"shop"
    ) as made:
        member = made.leader()
        wait_until(lambda: by_name(member.port) == [b"redis.example", b"6379"])
        with client_at(member.port) as client:
            assert {one["ip"] for one in client.sentinel_masters().values()} == {"redis.example"}
            assert set(client.sentinel_masters()) == {"mymaster", "shop"}


def test_switch_master_is_published_on_leader_change(trio: Members) -> None:
    old = trio.leader()
    everybody_knows(trio, old)
    new = next(m for m in trio.members.values() if m is not old)
    with Wire(old.port) as plain, Wire(new.port) as pattern, Wire(new.port) as modern:
        assert plain.call("SUBSCRIBE", SWITCH) == [b"subscribe", SWITCH, 1]
        assert plain.call("PING") == [b"pong", b""]
        pattern.send(encode("PSUBSCRIBE", "[-+]sdown", "+switch*"))
        assert [pattern.reply(), pattern.reply()] == [
            [b"psubscribe", b"[-+]sdown", 1], [b"psubscribe", b"+switch*", 2]
        ]  # fmt: skip
        assert isinstance(modern.call("HELLO", 3), dict)
        assert modern.call("SUBSCRIBE", SWITCH) == [b"subscribe", SWITCH, 1]
        trio.hand_over(new)
        text = b"mymaster " + b" ".join(address(old) + address(new))
        assert plain.reply() == modern.reply() == [b"message", SWITCH, text]
        assert pattern.reply() == [b"pmessage", b"+switch*", SWITCH, text]
        assert plain.call("UNSUBSCRIBE") == [b"unsubscribe", SWITCH, 0]
        assert plain.call("PING") == Status(b"PONG")
        assert plain.call("UNSUBSCRIBE") == [b"unsubscribe", None, 0]
        assert modern.call("GET", "a") is None


def test_unsupported_or_malformed_sentinel_commands_are_rejected(shared: Members) -> None:
    with Wire(shared.leader().port) as wire:
        for wrong in (("failover", "x"), ("masters", "x"), ("master",), ("slaves", "x", "y")):
            assert isinstance(wire.call("SENTINEL", *wrong), Error)
        # A very long name must not overflow a buffer.
        found = wire.call("SENTINEL", "MASTER", "n" * 5000)
        assert isinstance(found, list)
        assert found[:1] == [b"name"]


def test_info_reports_used_memory_and_maxmemory(tmp_path: Path, io_threads: int) -> None:
    limit = 50_000_000
    options = {"redis_io_threads": io_threads, "max_memory_bytes": limit}
    with cluster(tmp_path, 1, **options) as made, client_at(made.leader().port) as client:
        before = client.info("memory")["used_memory_dataset"]
        assert client.set("a", b"x" * 1_000_000)
        found = client.info("memory")
        assert 1_000_000 <= found["used_memory_dataset"] - before < 1_100_000
        assert found["maxmemory"] == limit
        with Wire(made.leader().port) as wire:
            assert wire.call("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"50000000"]


def test_sentinel_discovers_an_embedded_store_by_cluster_name(tmp_path: Path) -> None:
    with tenure.open(
        tmp_path / "1", cluster="shop", redis="localhost:0", redis_password="secret", config=STABLE
    ) as store:
        host, port = str(store.engine.redis_address).split(":")
        assert host == "localhost"
        with (
            Sentinel([(host, int(port))], sentinel_kwargs={"password": "secret"}, password="secret") as sentinel,
            sentinel.master_for("shop") as leader,
        ):
            assert sentinel.discover_master("shop") == (host, int(port))
            assert leader.set("a", 1)
            assert leader.info("memory")["maxmemory"] == default_store_bytes(is_alone=True)  # no limit was set


def command_of(program: str) -> list[str]:
    """Return the command for a client program. Skips the test if its runtime or package is missing."""
    path = PROGRAMS / program
    runtime = node() if path.suffix == ".js" else shutil.which("ruby")
    if runtime is None:
        pytest.skip(f"nothing is installed that runs {program}")
    package = {"ioredis.js": "ioredis", "node_redis.js": "redis", "redis_rb.rb": "redis"}[program]
    look = ["-e", f"require('{package}')"]
    if subprocess.run([runtime, *look], env=environment(), capture_output=True, check=False).returncode != 0:
        pytest.skip(f"the package {package} is not installed")
    return [runtime, str(path)]


@pytest.mark.parametrize("program", ["ioredis.js", "node_redis.js", "redis_rb.rb"])
def test_node_and_ruby_sentinel_clients_follow_failover(tmp_path: Path, program: str) -> None:
    command = command_of(program)
    with cluster(tmp_path, 3, SHORT_PROMISES) as made:
        old = made.leader()
        everybody_knows(made, old)
        ports = [str(m.port) for m in made.members.values()]
        with Process([*command, *ports], log=(log := tmp_path / "client.log"), env=environment()):

            def leaders() -> list[int]:
                return [int(line) for line in log.read_text().splitlines() if line.isdigit()]

            assert wait_until(leaders)[0] == old.id
            old.close()
            new = made.elect()
            wait_until(lambda: new.id in leaders())
