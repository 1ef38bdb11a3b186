"""`tenure demo`: plain and terminal output."""

import contextlib
import fcntl
import io
import os
import pty
import re
import signal
import struct
import subprocess
import termios
import threading
from types import SimpleNamespace

import pytest
from tests.harness.processes import Process, plain
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.clock import now_ns
from tenure.cli.demo.cluster import Member, read_ready_line
from tenure.cli.demo.view import ROLE_STYLES, Failover, Scene, Totals, lease_bar, plain_line, render, totals

from .processes import TENURE, environment, tenure


def facts(line: str) -> dict[str, str]:
    return dict(word.split("=", 1) for word in line.split())


def with_more_time(attempt, seconds: int):
    """Retry with longer durations until a run gets far enough, since the machine may be slow."""
    for factor in (1, 2, 4, 8):
        if result := attempt(str(factor * seconds)):
            return result
    raise AssertionError(f"the demo did not get far enough in {factor * seconds} s")


@pytest.mark.long
def test_plain_mode_prints_machine_readable_samples(tmp_path):
    def attempt(seconds):
        kept = tmp_path / f"kept-{seconds}"
        done = tenure("demo", "--plain", "--seconds", seconds, "--dir", str(kept))
        assert "exited unexpectedly" not in done.stdout + done.stderr  # a retry must not hide a crash
        samples = [facts(line) for line in done.stdout.splitlines() if line.startswith("t=")]
        assert {sample["stale"] for sample in samples} == {"0"}, done.stdout + done.stderr
        led = [one for one in samples if one["leader"] in "123" and one["lease_ms"] != "0" and int(one["hits"]) > 100]
        led = [one for one in led if sorted(one["roles"].split("/")) == ["follower", "follower", "leader"]]
        print(done.stdout, done.stderr)
        return len(samples) >= 4 and led and int(led[-1]["redis_gets"]) and (done, led[-1], kept)

    done, last, kept = with_more_time(attempt, 5)
    assert done.returncode == 0
    assert 0 < float(last["lease_read_p50_us"]) < float(last["linearizable_read_p50_us"])
    assert 0 < float(last["lease_ms"]) <= 770
    assert not [line for line in done.stdout.splitlines() if line.startswith("FAIL")]
    assert (kept / "cluster.toml").exists()
    assert (kept / "member-1.log").read_text()
    # The summary table goes to stderr, which keeps stdout stable for scripts.
    assert done.stdout.endswith("all members stopped cleanly\n")
    heading, lease, read_index, ratio = done.stderr.splitlines()[-4:]
    assert heading.split()[-3:] == ["median", "p99", "calls"]
    assert re.fullmatch(r"lease read \(from memory\)( +[\d.e+]+ [nµm]?s){2} +[\d,]+", lease)
    assert read_index.startswith("ReadIndex")
    assert int(re.search(r"takes ([\d,]+) times", ratio)[1].replace(",", "")) > 1


@pytest.mark.long
@pytest.mark.parametrize("how", ["pause", "kill"])
def test_failover_events_are_printed_in_order(how):
    with start_demo("--fail-leader", "--how", how) as demo:
        output = read_until(demo, "follows member")
        demo.send_signal(signal.SIGINT)
        output += demo.stdout.read()
        assert demo.wait(HANG_S) == 0, output
    story = [line for line in output.splitlines() if line.startswith("failover ")]
    instants = [int(re.match(r"failover \+(\d+)ms ", line)[1]) for line in story]
    assert instants == sorted(instants)
    said = "\n".join(story)
    order = ["leader of term", "the lease of member", "is elected in term", "acknowledges a write", "follows member"]
    assert [said.index(part) for part in order] == sorted(said.index(part) for part in order)
    assert re.search(r"ok .* the old lease was over at least \d+ ms before member", output)


@pytest.mark.long
def test_events_and_summary_fit_in_120_columns():
    with start_demo("--fail-leader", "--events") as demo:
        output = read_until(demo, "follows member")
        demo.send_signal(signal.SIGINT)
        output += demo.stdout.read()
        assert demo.wait(HANG_S) == 0, output
    assert all(part in output for part in ("has run out", "reads under its own lease", "0 stale reads"))
    assert [line for line in output.splitlines() if line.startswith("t=") or len(line) > 120] == []


def in_a_terminal(columns, lines, *arguments, until=None):
    """Run the demo in a pty. Return its output and the lines of each frame except the last.

    Sends SIGINT once `until` has appeared in two frames.
    """
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
    variables = environment() | {"TERM": "xterm", "COLUMNS": str(columns), "LINES": str(lines)}
    with Process([*TENURE, "demo", *arguments], stdout=slave, stderr=slave, env=variables) as demo:
        os.close(slave)
        drawn, errors = b"", "strict"
        with contextlib.suppress(OSError):  # the other end is closed
            while part := os.read(master, 65536):
                drawn += part
                if until is not None and drawn.count(until) >= 2:
                    demo.send_signal(signal.SIGINT)
                    # The signal can interrupt a write in the middle of a character or an escape sequence.
                    until, errors = None, "ignore"
        demo.wait(HANG_S)
    os.close(master)
    assert demo.returncode == 0, drawn[-2000:].decode(errors="replace")
    text = re.sub(r"\x1b(\[[0-9;?]*[a-zA-Z]?)?", "", drawn.decode(errors=errors))
    return text, [frame.splitlines() for frame in text.split(" tenure   three members")[1:-1]]


def assert_whole(frames, columns, lines):
    assert max(map(len, frames)) < lines
    assert all(len(line) <= columns and "…" not in line and "..." not in line for frame in frames for line in frame)


@pytest.mark.long
@pytest.mark.parametrize("size", [(80, 24), (80, 42)])
def test_failover_display_fits_the_terminal(size):
    _, frames = in_a_terminal(*size, "--fail-leader", until=b"follows member")
    assert_whole(frames, *size)
    assert all(part in "".join(frames[-1]) for part in ("leader of term", "follows member", "stale reads", "http://"))


@pytest.mark.long
def test_dashboard_fits_an_80_by_24_terminal():
    def attempt(seconds):
        text, frames = in_a_terminal(80, 24, "--seconds", seconds)
        return "quorum read" in text and (text, frames)

    text, frames = with_more_time(attempt, 8)
    assert_whole(frames, 80, 24)
    for part in (
        "how to read this",
        "cluster",
        "lease or grant remaining",
        "latency",
        "quorum read",
        "redis-cli -p",
        "✓ 0 stale reads",
    ):
        assert part in text


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_sigterm_and_sighup_remove_temporary_files(tmp_path, number):
    log = tmp_path / "log"
    with Process([*TENURE, "demo"], log=log, env=environment() | {"TMPDIR": str(tmp_path)}) as demo:
        wait_until(lambda: "Redis" in log.read_text(), "it says what it does, without a terminal too")
        demo.stop(number)
    assert list(tmp_path.iterdir()) == [log]


@pytest.mark.long
def test_unexpected_member_exit_fails_the_demo(tmp_path):
    with start_demo("--seconds", "300", "--dir", str(tmp_path)) as demo:
        victim = wait_for_member(demo, tmp_path)
        os.kill(victim, signal.SIGKILL)
        output, _ = demo.communicate(timeout=HANG_S)
    assert demo.returncode == 1
    assert "exited unexpectedly" in output
    assert not members_of(tmp_path)


@pytest.mark.long
def test_ctrl_c_stops_the_demo_and_prints_the_summary(tmp_path):
    with start_demo("--dir", str(tmp_path)) as demo:
        read_until(demo, "leader=[123]")
        # The summary requires one successful call of each kind, so wait until every latency is shown.
        read_until(demo, " hits=[1-9].* linearizable_read_p50.* write_p50.* redis_get_p50.* redis_incr_p50")
        demo.send_signal(signal.SIGINT)
        output, _ = demo.communicate(timeout=HANG_S)
    assert demo.returncode == 0, output
    assert "stale reads" in output
    assert not members_of(tmp_path)


def test_members_exit_when_the_demo_is_killed(tmp_path):
    with start_demo("--dir", str(tmp_path)) as demo:
        wait_for_member(demo, tmp_path)
        demo.kill()
    wait_until(lambda: not members_of(tmp_path), "the members end")


def test_fail_leader_option_requires_at_least_12_seconds():
    done = tenure("demo", "--seconds", "5", "--fail-leader")
    assert done.returncode == 2
    assert "needs at least 12 s" in done.stderr


def start_demo(*arguments: str) -> Process:
    return Process(
        [*TENURE, "demo", "--plain", *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=environment() | {"PYTHONUNBUFFERED": "1"},
    )


def members_of(directory) -> list[int]:
    found = subprocess.run(
        ["ps", "-ww", "-eo", "pid,args"], capture_output=True, text=True, timeout=HANG_S, check=True, env=plain()
    ).stdout
    marker = f"serve {directory}/cluster.toml"
    return [int(line.split()[0]) for line in found.splitlines() if marker in line]


def wait_for_member(demo, directory) -> int:
    """Wait until all three members have started, and return one pid."""

    def have_started() -> bool:
        assert demo.poll() is None, demo.stdout.read()
        logs = [path.read_text() for path in directory.glob("member-*.log")]
        return len(logs) == 3 and all("follower" in log or "leader" in log for log in logs)

    wait_until(have_started, "the members start")
    return members_of(directory)[0]


def read_until(demo, pattern: str) -> str:
    """Return the output up to and including the next matching line."""
    lines = []

    def has_matched() -> bool:
        lines.append(demo.read_line())
        return bool(re.search(pattern, lines[-1]))

    try:
        wait_until(has_matched, f"a line has {pattern}")
    finally:
        print(*lines, sep="")
    return "".join(lines)


# ---------------------------------------------------------------------------------------------------------- rendering


def failover(**instants: int) -> Failover:
    return Failover(
        old=1,
        old_term=3,
        how="pause",
        stopped_ns=1,
        lease_left_ns=700_000_000,
        lease_duration_ns=770_000_000,
        **instants,
    )


def test_election_before_the_old_lease_expires_is_flagged_as_unsafe():
    assert not failover(elected_ns=1 + 769_000_000).safe
    assert not failover(elected_ns=1 + 770_000_000).safe
    assert failover(elected_ns=2 + 770_000_000).safe
    assert not failover().safe


def test_failover_timeline_is_chronological():
    told = failover(
        new=2, new_term=4, elected_ns=900_000_001, first_write_ns=950_000_001, first_lease_read_ns=940_000_001
    ).list_events()
    assert [since // 1_000_000 for since, _, _ in told] == [0, 700, 900, 940, 950]
    assert "200 ms after the lease ended" in told[2][2]


@pytest.mark.parametrize(("left", "cells"), [(0, 0), (385, 8), (770, 16), (2000, 16)])
def test_lease_bar_is_proportional_to_the_remaining_time(left, cells):
    bar = lease_bar(left * 1_000_000, 770_000_000, "green").plain
    assert bar.count("█") == cells
    assert bar.startswith("█" * cells + "·" * (16 - cells))


@pytest.mark.parametrize("width", [60, 80, 110, 200])
def test_empty_dashboard_renders_at_any_width(width):
    from rich.console import Console

    scene = Scene(
        members=[], elapsed_s=0.0, seconds=None, totals=Totals(), latencies={}, measured_in=0, directory="d",
        connect=[("Redis", "redis-cli")],
        failover=Failover(
            old=1, old_term=1, how="kill", stopped_ns=now_ns(), lease_left_ns=10**8, lease_duration_ns=10**9
        ),
    )  # fmt: skip
    console = Console(width=width, record=True, file=io.StringIO())
    console.print(render(scene, width))
    lines = console.export_text().splitlines()
    assert max(map(len, lines)) <= width
    assert "leader=-" in plain_line(scene)


@pytest.mark.parametrize("role", ROLE_STYLES)
def test_every_role_fits_into_80_columns(role):
    from rich.console import Console

    report = {"term": 2, "commit_index": 99_999, "applied_index": 99_999, "keys": 2, "lease_duration_ns": 770_000_000}
    member = SimpleNamespace(id=1, state=role, report=report, lease_left_ns=0, grant_left_ns=770_000_000)
    console = Console(width=80, record=True, file=io.StringIO())
    console.print(render(Scene([member], 0.0, None, Totals(), {}, 0, "d", []), 80))
    text = console.export_text()
    assert_whole([text.splitlines()], 80, 42)
    assert all(part in text for part in (role, "770 ms", "lease or grant remaining"))


def test_member_can_be_rendered_from_its_ready_line_alone(tmp_path):
    """The first frame is often drawn before any status report arrives."""
    member = Member(id=1, peer="p", admin="a", redis="r", log_path=tmp_path / "log")
    line = '{"ready": true, "member": 1, "pid": 7, "redis": "127.0.0.1:7121", "admin": "127.0.0.1:7131"}\n'
    read_ready_line(member, io.StringIO(line), threading.Event())
    assert member.report["pid"] == 7
    assert totals([member.report]) == Totals()
