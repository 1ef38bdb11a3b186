"""`tenure bench --leases` runs, counts quorum rounds, and fails on a stale read. Speed is not checked."""

import contextlib
import json
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner
from tests.harness.waiting import HANG_S, wait_until

from tenure._bench.leases import clients, cluster, comparison
from tenure._bench.leases.loads import Load, time_load
from tenure._bench.leases.member import Read, Write
from tenure._bench.leases.relay import HOST, Relay
from tenure._bench.leases.results import Comparison, Row, Side
from tenure._bench.leases.timeline import Timeline, attempt
from tenure._bench.results import times
from tenure.cli.bench import bench

from .command import tenure

pytestmark = pytest.mark.undisturbed("a benchmark measures time")

MS = 1_000_000


@pytest.fixture(scope="module")
def short_run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("leases")
    files = ("--json", folder / "found.json", "--plot", folder / "plots", "--directory", folder)
    done = tenure("bench", "--leases", "--short", "--goals", *files, env={"COLUMNS": "80"})
    assert done.returncode == 0, done.stdout + done.stderr
    return folder, done.stdout, json.loads((folder / "found.json").read_text())


def test_short_run_warns_that_its_figures_are_rough(short_run):
    assert short_run[1].splitlines()[-1].startswith("These figures are rough")


def test_every_call_is_measured_under_every_load_and_delay(short_run):
    rows = short_run[2]["rows"]
    assert {row["call"] for row in rows} == {"get", "Redis GET", "Lua script", "GetItem"}
    assert {(row["load"], row["delay_ms"]) for row in rows} == {
        *((load, delay_ms) for load in ("one caller", "beside writers") for delay_ms in (0, 1, 10)),
        ("64 callers", 1),
    }
    for row in rows:
        assert row["ratio"] == round(row["read_index"]["p50_ns"] / row["lease"]["p50_ns"], 2)
        assert (row["lease"]["writes"] > 0) == (row["read_index"]["writes"] > 0) == (row["load"] == "beside writers")


def test_read_index_needs_a_quorum_round_trip_and_a_lease_read_does_not(short_run):
    """The bounds hold on a slow machine, where delays grow and leases may lapse."""
    found = short_run[2]
    assert all(trip["p50_ns"] > 2 * trip["delay_ms"] * MS for trip in found["round_trips"])
    for row in found["rows"]:
        assert row["read_index"]["quorum_rounds_per_read"] > 0
        assert row["read_index"]["p50_ns"] > 2 * row["delay_ms"] * MS
    for call in cluster.CALLS:
        assert any(row["lease"]["quorum_rounds_per_read"] == 0 for row in found["rows"] if row["call"] == call)


def test_old_lease_expires_before_new_leader_writes(short_run):
    timeline = short_run[2]["timeline"]
    events = timeline["ms_after_the_cut"]
    assert 0 <= events["last_lease_read"] <= events["lease_end"] < events["first_write"] < events["reconnected"]
    assert timeline["stale_reads"] == 0
    assert timeline["failed_reads"] > 0


def test_run_prints_tables_draws_two_plots_and_cleans_up(short_run):
    folder, printed, _ = short_run
    assert "for the clock" in printed
    assert "Stale reads: 0 of" in printed
    assert printed.count("read_index ") == 28
    assert sorted(path.name for path in folder.iterdir()) == ["found.json", "plots"]
    for name in ("delays.png", "timeline.png"):
        assert (folder / "plots" / name).read_bytes().startswith(b"\x89PNG")


def test_sigterm_removes_the_members_data(tmp_path):
    command = [sys.executable, "-m", "tenure.cli", "bench", "--leases", "--directory", tmp_path]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as running:
        try:
            wait_until(lambda: any(tmp_path.glob("*/lease-1")), "the first leader's directory")
        finally:
            running.terminate()
        assert "tenure: interrupted" in running.communicate(timeout=HANG_S)[1]
    assert not any(tmp_path.iterdir())


def timeline_with(*reads):
    """The leader is cut off at 0, its lease ends at 8 ms, and the next one writes the value 2 at 10 ms."""
    lease_read = Read(1 * MS, 2 * MS, 1, 8 * MS)
    return Timeline(1, 0, 20 * MS, [lease_read, *reads], [Write(-5 * MS, 1, 1), Write(10 * MS, 2, 2)])


@pytest.mark.parametrize(
    ("began_ms", "value", "is_stale"),
    [(11, 1, True), (25, 1, True), (3, 0, True), (9, 1, False), (11, 2, False), (11, None, False), (-6, 0, False)],
)
def test_read_missing_an_earlier_acknowledged_write_is_stale(began_ms, value, is_stale):
    read = Read(began_ms * MS, (began_ms + 2) * MS, value, 0)
    assert timeline_with(read).stale_reads == [read] * is_stale


class LeaderWithoutFence:
    """A faulty leader that answers reads from memory without checking its lease."""

    def __init__(self, name, factory, *arguments):
        self._member = member = factory(*arguments)
        member.store.get = lambda key, default, timeout: member.engine.state_machine.get(key) or default
        self.close = member.close

    def call(self, method, *arguments):
        return getattr(self._member, method)(*arguments)


def test_a_leader_that_ignores_its_lease_is_caught(tmp_path):
    with cluster.Cluster(tmp_path, "lease", LeaderWithoutFence) as members:
        recorded, has_led = attempt(members)
        while not has_led:  # retry if a stall preceded the partition
            recorded, has_led = attempt(members)
    assert set(recorded.stale_reads) & set(recorded.lease_reads)


def side_of(*timings, **counts):
    side = Side(**counts)
    side.timings.add(timings)
    return side


def run_with(monkeypatch, timeline, *arguments, misses=0):
    rows = [
        Row("get", load, delay_ms, side_of(100, misses=misses), side_of(20 * MS, rounds=1))
        for load in (comparison.ONE_CALLER, comparison.CALLERS_WITH_WRITERS)
        for delay_ms in (0, 10)
    ]
    found = Comparison(rows, {0: 50_000, 10: 20 * MS}, 30, 60_000, timeline, skipped=[], seconds=1)
    monkeypatch.setattr(comparison, "run", lambda *_: found)
    return CliRunner().invoke(bench, ["--leases", *arguments])


def test_stale_read_fails_the_run_but_results_are_saved(monkeypatch, tmp_path):
    stale = timeline_with(Read(11 * MS, 12 * MS, 1, 0))
    result = run_with(monkeypatch, stale, "--json", str(tmp_path / "found.json"), "--plot", str(tmp_path))
    assert result.exit_code == 1
    assert "reads were stale" in result.output
    assert json.loads((tmp_path / "found.json").read_text())["timeline"]["stale_reads"] == 1
    assert (tmp_path / "timeline.png").exists()


def test_a_missed_goal_fails_only_a_strict_run(monkeypatch):
    assert run_with(monkeypatch, timeline_with(), "--strict").exit_code == 0
    assert run_with(monkeypatch, timeline_with(), "--strict", misses=1).exit_code == 1
    result = run_with(monkeypatch, timeline_with(), misses=1)
    assert result.exit_code == 0
    assert "200,000" in result.output


@pytest.mark.parametrize("other", [["--etcd"], ["--busy-poll", "20"]])
def test_inapplicable_options_are_rejected(other):
    assert CliRunner().invoke(bench, ["--leases", *other]).exit_code == 2


def test_call_with_a_missing_extra_gives_an_install_hint(monkeypatch):
    monkeypatch.setattr(cluster, "find_spec", lambda name: None)
    assert cluster.missing_extra_hint("get") is None
    assert cluster.missing_extra_hint("Lua script").endswith("pip install lupa")


def test_percentile_is_none_with_too_few_samples():
    assert side_of(*range(1, 1000)).percentiles_ns() == {"p50": 500, "p99": 990, "p99.9": None}
    assert side_of(*range(1, 1001)).percentiles_ns()["p99.9"] == 999


def test_a_row_shows_the_round_with_the_median_ratio():
    row = Row("get", comparison.ONE_CALLER, 0)
    for lease_ns, read_index_ns in [(100, 90_000), (200, 20_000), (400, 80_000)]:
        row.lease.timings.add([lease_ns] * 3)
        row.read_index.timings.add([read_index_ns] * 3)
    saved = row.as_dict()
    assert (saved["lease"]["p50_ns"], saved["read_index"]["p50_ns"], saved["ratio"]) == (400, 80_000, 200)


def test_ratios_are_formatted_without_scientific_notation():
    assert list(map(times, (1.254, 22.44, 99.96, 1000.4, 85_000))) == ["1.25", "22.4", "100", "1,000", "85,000"]


def test_latency_includes_time_spent_queued_behind_a_stall():
    stalls = iter([0.1])
    timings = time_load([lambda: time.sleep(next(stalls, 0))], Load("fixed", rate=100), 0.05)
    assert len(timings) == 5
    assert all(timing >= (100 - 10 * number) * MS for number, timing in enumerate(timings))


def test_error_reply_raises_instead_of_being_timed():
    near, far = socket.socketpair()
    with near, far:
        far.sendall(b"-ERR no leader\r\n")
        with pytest.raises(RuntimeError, match="no leader"):
            clients.run_exchange(near, clients.prepare_get(0))


def test_every_client_times_out_without_a_quorum(tmp_path):
    """`pytest benchmarks` skips a case that times out."""
    with cluster.Cluster(tmp_path, "read_index") as members, ThreadPoolExecutor() as threads:
        members.cut_off_leader()
        calls = [threads.submit(clients.run_exchange_once, one) for one in (members.write, *members.exchanges.values())]
        assert [type(call.exception()) for call in calls] == [TimeoutError] * 4


def test_relay_buffers_bytes_during_a_partition_and_delivers_them_in_order():
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        relay = stack.enter_context(contextlib.closing(Relay([listener.getsockname()[1]])))
        near = stack.enter_context(socket.create_connection((HOST, relay.ports()[0])))
        far = stack.enter_context(listener.accept()[0])
        far.settimeout(HANG_S)
        relay.cut([0])
        near.sendall(b"one")
        near.sendall(b"two")
        near.shutdown(socket.SHUT_WR)
        began = time.monotonic()
        reconnecting = threading.Timer(0.1, relay.cut, [[]])
        reconnecting.start()
        stack.callback(reconnecting.join)
        assert b"".join(iter(lambda: far.recv(16), b"")) == b"onetwo"
        assert time.monotonic() - began >= 0.1
