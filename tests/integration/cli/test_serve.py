"""`tenure serve` and `tenure status` as real processes, controlled by files, flags and signals."""

import contextlib
import http.client
import json
import resource
import signal
import socket
import subprocess
import threading
import time
import urllib.request
from dataclasses import replace

import pytest
from tests.harness.ports import free_ports
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER

from .processes import STABLE_FLAGS, Served, tenure


@pytest.fixture
def serve(tmp_path):
    started = []

    def start(*arguments: str) -> Served:
        one = Served(*arguments, log=tmp_path / f"serve-{len(started)}.log")
        started.append(one)
        return one

    yield start
    for one in started:
        one.clean_up()


def alone(tmp_path, *more: str) -> list[str]:
    """Flags for a single-member cluster."""
    peer, admin, redis = free_ports(3)
    return [
        "--id", "1", "--cluster", "alone", "--directory", str(tmp_path / "alone"),
        "--member", f"1=127.0.0.1:{peer}", "--admin", f"127.0.0.1:{admin}", "--redis", f"127.0.0.1:{redis}",
        *STABLE_FLAGS, *more,
    ]  # fmt: skip


@pytest.fixture
def unstarted(tmp_path):
    """A three-member cluster, not yet started."""
    with contextlib.closing(ServedCluster(tmp_path)) as cluster:
        yield cluster


def test_single_member_starts_from_flags_and_stops_cleanly(serve, tmp_path):
    member = serve(*alone(tmp_path, "--exercise", "200"))
    assert member.ready["ready"] is True
    assert member.ready["member"] == 1
    assert member.ready["pid"] == member.process.pid
    report = wait_until(
        lambda: (s := member.status())["state"] == "leader" and s["latencies"]["write"]["count"] > 2 and s,
        "load",
        ignoring=NO_ANSWER,
    )
    assert report["fences"]["hits"] > 0
    assert report["fences"]["stale"] == 0
    assert report["keys"] == 1
    assert 0 < report["latencies"]["lease_read"]["p50_ns"] <= report["latencies"]["lease_read"]["p99_ns"]
    assert [event["state"] for event in report["events"] if event["event"] == "role"][-1] == "leader"
    assert member.end() == 0
    assert "stopped" in member.log.read_text()
    assert member.process.stdout.read() == ""  # stdout contains only the ready line


def test_redis_clients_are_served(serve, tmp_path):
    member = serve(*alone(tmp_path))
    host, port = member.ready["redis"].split(":")
    wait_until(lambda: member.status()["state"] == "leader", "a leader", ignoring=NO_ANSWER)
    with socket.create_connection((host, int(port)), timeout=HANG_S) as client:
        client.sendall(b"SET k v\r\nGET k\r\n")
        replies = b""
        while replies.count(b"\r\n") < 3:
            replies += client.recv(100)
    assert replies == b"+OK\r\n$1\r\nv\r\n"
    wait_until(lambda: member.status()["redis"]["commands"] >= 2, "the commands are counted")


def test_redis_clients_are_spread_across_io_threads(serve, tmp_path):
    member = serve(*alone(tmp_path, "--io-threads", "2"))
    host, port = member.ready["redis"].split(":")
    wait_until(lambda: member.status()["state"] == "leader", "a leader", ignoring=NO_ANSWER)
    with (
        socket.create_connection((host, int(port)), timeout=HANG_S) as first,
        socket.create_connection((host, int(port)), timeout=HANG_S) as second,
    ):
        for client in (first, second):
            client.sendall(b"SET k v\r\n")
            assert client.recv(100) == b"+OK\r\n"
        wait_until(
            lambda: [(one["clients"], one["commands"]) for one in member.status()["redis_threads"]] == [(1, 1), (1, 1)],
            "each thread has counted its client and its command",
        )
        with urllib.request.urlopen(f"http://{member.ready['admin']}/metrics", timeout=HANG_S) as answer:
            metrics = answer.read().decode()
        assert 'tenure_redis_thread_clients{thread="2"} 1\n' in metrics
        assert 'tenure_redis_thread_commands_total{thread="1"} 1\n' in metrics
        assert 'tenure_redis_thread_busy_seconds_total{thread="1"} ' in metrics


def test_out_of_range_io_threads_is_rejected(tmp_path):
    done = tenure("serve", *alone(tmp_path, "--io-threads", "1000"))
    assert done.returncode == 2
    assert "io_threads" in done.stderr


def test_acknowledged_writes_survive_sigkill(serve, tmp_path):
    flags = alone(tmp_path)
    member = serve(*flags, "--exercise", "200")
    wait_until(lambda: member.status().get("keys") == 1, "a key", ignoring=NO_ANSWER)
    member.end(signal.SIGKILL)
    again = serve(*flags)
    wait_until(
        lambda: again.status()["state"] == "leader" and again.status()["keys"] == 1,
        "the key, again",
        ignoring=NO_ANSWER,
    )


def test_sigusr1_stops_the_synthetic_load(serve, tmp_path):
    member = serve(*alone(tmp_path, "--exercise", "500"))
    wait_until(lambda: member.status().get("fences", {}).get("writes", 0) > 1, "load", ignoring=NO_ANSWER)
    member.process.send_signal(signal.SIGUSR1)

    def quiet():
        first = member.status()["fences"]
        threading.Event().wait(0.3)
        return member.status()["fences"] == first

    wait_until(quiet, "quiet", ignoring=NO_ANSWER)
    assert member.end() == 0


@pytest.mark.long
def test_status_reports_all_members_and_fails_when_one_is_down(tmp_path):
    with ServedCluster(tmp_path) as cluster:
        admins = {id: cluster.address(id, "admin") for id in cluster.members}
        cluster.converge()
        shown = tenure("status", admins[1], "--timeout", "60")
        assert shown.returncode == 0, shown.stderr
        for admin in admins.values():
            assert admin in shown.stdout
        assert shown.stdout.count("leader") == 2  # the heading and one member
        assert shown.stdout.count("follower") == 2
        lines = tenure("status", "--json", admins[3], "--timeout", "60").stdout.splitlines()
        reports = [json.loads(line) for line in lines]
        assert [report["member_id"] for report in reports] == [1, 2, 3]
        assert len({report["state_hash"] for report in reports}) == 1

        cluster.stop(cluster.leader_id())
        successor = cluster.leader_id(above_term=reports[0]["term"])
        shown = tenure("status", admins[successor], "--timeout", "60")
        assert shown.returncode == 1
        assert "no answer" in shown.stdout


@pytest.mark.long
def test_status_wait_blocks_until_all_members_are_up(unstarted):
    first = unstarted.start(1).ready["admin"]
    begin = time.monotonic()
    assert tenure("status", "--wait", "1", "--timeout", "0.5", first).returncode == 1
    assert time.monotonic() - begin >= 1
    for id in (2, 3):
        unstarted.spawn(id)
    shown = tenure("status", "--wait", "60", first)
    assert shown.returncode == 0, shown.stdout
    assert "no answer" not in shown.stdout


def test_a_public_admin_address_needs_the_insecure_setting(serve, tmp_path):
    flags = alone(tmp_path)
    admin = flags.index("--admin") + 1
    flags[admin] = flags[admin].replace("127.0.0.1", "0.0.0.0")
    done = tenure("serve", *flags)
    assert done.returncode == 2
    assert "not loopback" in done.stderr
    serve(*flags, "--set", "insecure=true")


def test_a_member_without_its_peers_is_not_healthy(serve, unstarted):
    member = serve(*unstarted.arguments[2])
    host, port = member.admin.split(":")
    connection = http.client.HTTPConnection(host, int(port), timeout=HANG_S)
    connection.request("GET", "/health")
    assert connection.getresponse().status == 503
    connection.close()
    assert tenure("status", member.admin, "--timeout", "1").returncode == 1
    assert member.end(signal.SIGINT) == 0


def test_second_signal_forces_an_immediate_exit(tmp_path):
    """After the first signal, shutdown waits for a write that cannot commit."""
    with ServedCluster(tmp_path, config=replace(STABLE, election_timeout_s=3600, shutdown_timeout_s=3600)) as cluster:
        leader = cluster.leader_id()
        for id in cluster.others(leader):
            cluster.freeze(id)
        last_index = cluster.status(leader)["last_index"]
        with socket.create_connection(("127.0.0.1", cluster.port(leader, "redis"))) as client:
            client.sendall(b"SET k v\r\n")
            wait_until(lambda: cluster.status(leader)["last_index"] > last_index, "the write is in the log")
            cluster.processes[leader].terminate()
            wait_until(lambda: "send the signal again" in cluster.log(leader).read_text(), "the member begins to stop")
            with pytest.raises(subprocess.TimeoutExpired):
                cluster.processes[leader].wait(0.5)
            assert cluster.processes[leader].stop() == 128 + signal.SIGTERM


def test_until_input_ends_option_stops_the_server_on_eof(serve, tmp_path):
    member = serve(*alone(tmp_path, "--until-input-ends"))
    member.process.stdin.close()
    assert member.process.wait(HANG_S) == 0


def test_a_directory_in_use_is_refused(serve, tmp_path):
    member = serve(*alone(tmp_path))
    wait_until(lambda: member.status()["state"] == "leader", "a leader", ignoring=NO_ANSWER)
    second = tenure("serve", *alone(tmp_path), timeout=HANG_S)  # the same directory, other ports
    assert second.returncode == 2
    assert f"process {member.process.pid} " in second.stderr
    assert second.stdout == ""


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["nowhere.toml"], "cannot read"),
        (["--id", "1"], "members: none are given"),
        (["--id", "1", "--member", "1=127.0.0.1:1"], "cluster"),
        (["--id", "1", "--member", "1=127.0.0.1:1", "--cluster", "c"], "directory"),
        (["--id", "1", "--member", "1=192.0.2.1:1", "--cluster", "c", "--directory", "d"], "loopback"),
        (["--id", "1", "--member", "1=nowhere", "--cluster", "c", "--directory", "d"], "host:port"),
        (["--set", "x"], "NAME=VALUE"),
    ],
)
def test_invalid_settings_exit_with_status_2_and_no_traceback(tmp_path, monkeypatch, arguments, said):
    monkeypatch.chdir(tmp_path)
    done = tenure("serve", *arguments)
    assert done.returncode == 2
    assert said in done.stderr
    assert "Traceback" not in done.stderr
    assert done.stdout == ""


def test_admin_address_in_use_fails_startup_and_unlocks_the_directory(serve, tmp_path):
    flags = alone(tmp_path)
    admin = flags[flags.index("--admin") + 1].split(":")
    with socket.create_server((admin[0], int(admin[1]))):
        done = tenure("serve", *flags)
    assert done.returncode == 2
    assert "cannot listen" in done.stderr
    serve(*flags)  # the directory is free again


def test_status_command_fails_for_invalid_or_unreachable_address():
    assert tenure("status", "nobody").returncode == 2
    port = free_ports(1)[0]
    done = tenure("status", f"127.0.0.1:{port}")
    assert done.returncode == 1
    assert "no answer" in done.stdout


def test_help_does_not_import_simulator_or_host():
    code = "import sys; from tenure.cli.app import app; app(['--help'], standalone_mode=False); "
    code += "assert not [m for m in sys.modules if m.startswith(('tenure._dev.proof', 'tenure._host', 'tenure.sim'))]"
    done = subprocess.run(
        [__import__("sys").executable, "-c", code], capture_output=True, text=True, timeout=HANG_S, check=False
    )
    assert done.returncode == 0, done.stderr
    for name in ("demo", "serve", "status", "check-history"):
        assert name in done.stdout


def test_excess_idle_connections_are_refused_without_breaking_writes_or_snapshots(serve, tmp_path):
    member = serve(*alone(tmp_path, "--set=snapshot_every=2"))
    wait_until(lambda: member.status()["state"] == "leader", "a leader", ignoring=NO_ANSWER)
    address = ("127.0.0.1", int(member.ready["redis"].rpartition(":")[2]))
    resource.prlimit(member.process.pid, resource.RLIMIT_NOFILE, (256, 512))
    with contextlib.ExitStack() as stack:
        early = stack.enter_context(socket.create_connection(address, timeout=HANG_S))
        idle = [stack.enter_context(socket.create_connection(address, timeout=HANG_S)) for _ in range(700)]
        early.sendall(b"SET a 1\r\n" * 2000)
        answers = b""
        while len(answers) < 5 * 2000:
            answers += early.recv(65536)
        assert answers == b"+OK\r\n" * 2000
        wait_until(lambda: member.status()["counters"]["snapshots"] > 0, "a snapshot", ignoring=NO_ANSWER)
        wait_until(
            lambda: (counts := member.status()["redis"])["refused"] + counts["clients"] == len(idle) + 1,
            "every connection was accepted or refused",
        )
        status = member.status()
        assert status["counters"]["snapshots_failed"] == 0
        assert 256 < status["redis"]["clients"] < 512  # the soft limit was raised; some descriptors are reserved
