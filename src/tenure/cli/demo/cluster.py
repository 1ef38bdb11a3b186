"""Starts and polls the member processes of `tenure demo`.

`DemoCluster` owns the processes and their directories. `Watch` polls each admin endpoint ten times a second, with one
thread per member so that an unresponsive member does not delay the others. All timestamps use the lease clock, which is
shared by all processes on a machine.
"""

import contextlib
import json
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from typing import IO, Any, Self, cast
lazy from collections.abc import Collection, Iterable, Mapping
lazy from pathlib import Path

from tenure._core.clock import now_ns
from tenure._observation.schema import ObservedMember
from tenure.admin.client import ask_status
from tenure.engine._network.ports import reserved_ports
from tenure.errors import TenureError

__all__ = ["MEMBERS", "DemoCluster", "DemoFailure", "Member", "Watch"]

MEMBERS = (1, 2, 3)
READY_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 15.0
POLL_INTERVAL_S = 0.1
POLL_TIMEOUT_S = 0.5
SILENT_AFTER_NS = 400_000_000


class DemoFailure(Exception):
    """The demo cannot continue."""


@dataclass
class Member:
    """One member process, and its latest report."""

    id: int
    peer: str
    admin: str
    redis: str
    log_path: Path
    group: int = 0
    dynamodb: str | None = None
    process: subprocess.Popen[str] | None = None
    report: ObservedMember = field(default_factory=ObservedMember)
    heard_ns: int = 0
    paused: bool = False

    @property
    def lease_expiry_ns(self) -> int:
        """The expiry time of the last reported lease, or 0 if there was no lease."""
        remaining = self.report.get("lease_remaining_ns", 0)
        return self.report["lease_clock_ns"] + remaining if remaining else 0

    @property
    def lease_left_ns(self) -> int:
        """The time remaining on the last reported lease."""
        return max(0, self.lease_expiry_ns - now_ns())

    @property
    def grant_left_ns(self) -> int:
        """The time left on a follower's read grant, as of the follower's last report.

        Elapsed time is not subtracted, because the grant is renewed between reports.
        """
        return self.report.get("grant_remaining_ns", 0) if self.state == "follower" else 0

    @property
    def state(self) -> str:
        """The member's state, as far as this process knows."""
        if self.paused:
            return "stopped"
        if self.process is None or self.process.poll() is not None:
            return "down"
        if not self.report or now_ns() - self.heard_ns > SILENT_AFTER_NS:
            return "silent"
        return str(self.report["state"])

    @property
    def was_killed(self) -> bool:
        """Whether the process was ended by SIGKILL, or shut down cleanly as on SIGTERM. False after a crash."""
        return self.process is not None and self.process.poll() in (0, -signal.SIGKILL)

    @property
    def leads(self) -> bool:
        """Whether the member reports that it is the leader."""
        return self.state == "leader"


class DemoCluster:
    """Manages the member processes. Not thread-safe."""

    def __init__(
        self,
        directory: Path,
        *,
        rate: float | None,
        config: Mapping[str, float | str] | None = None,
        groups: int = 1,
        dynamodb: bool = False,
    ) -> None:
        """Reserve ports and write the cluster's settings file.

        Args:
            directory: the parent of the members' data directories.
            rate: the number of calls per second that each leader generates, or None for no load.
            config: values for the `[config]` table of the settings file.
            groups: the number of groups, each with three members.
            dynamodb: whether the members serve DynamoDB clients, too.
        """
        self.directory = directory
        self._rate = rate
        self._reservation = contextlib.ExitStack()
        ports = iter(self._reservation.enter_context(reserved_ports(len(MEMBERS) * groups * (3 + dynamodb))))
        self.members = {
            id: Member(
                id=id,
                peer=f"127.0.0.1:{next(ports)}",
                admin=f"127.0.0.1:{next(ports)}",
                redis=f"127.0.0.1:{next(ports)}",
                log_path=directory / f"member-{id}.log",
                group=(id - 1) // len(MEMBERS),
                dynamodb=f"127.0.0.1:{next(ports)}" if dynamodb else None,
            )
            for id in range(1, len(MEMBERS) * groups + 1)
        }
        self.file = directory / "cluster.toml"
        lines = ['cluster = "demo"']
        for member in self.members.values():
            lines += ["", f"[members.{member.id}]", f'peer = "{member.peer}"', f'admin = "{member.admin}"']
            lines.append(f'redis = "{member.redis}"')
            lines += [f'dynamodb = "{member.dynamodb}"'] * dynamodb + [f"group = {member.group}"] * (groups > 1)
            lines.append(f"directory = {json.dumps(str(directory / f'member-{member.id}'))}")
        lines += ["", "[config]", *(f"{name} = {json.dumps(value)}" for name, value in (config or {}).items())]
        self.file.write_text("\n".join(lines) + "\n", encoding="utf-8")

    def start(self, ids: Iterable[int] | None = None) -> None:
        """Start the given members (by default, all) and wait until they are listening."""
        started = [self._spawn(self.members[id]) for id in (self.members if ids is None else ids)]
        deadline = time.monotonic() + READY_TIMEOUT_S * max(1, len(started) // len(MEMBERS))
        for member, ready in started:
            if not ready.wait(max(0.0, deadline - time.monotonic())) or not member.report:
                raise DemoFailure(f"member {member.id} did not start:\n{self.log_tail(member)}")

    def _spawn(self, member: Member) -> tuple[Member, threading.Event]:
        command = [sys.executable, "-m", "tenure.cli", "serve", str(self.file), "--id", str(member.id)]
        command += ["--until-input-ends"]
        if self._rate is not None:
            command += ["--exercise", str(self._rate)]
        with member.log_path.open("a", encoding="utf-8") as log:
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,  # only the demo should get Ctrl-C, so that it can stop the members cleanly
            )
        close_pipes(member)
        member.process, member.paused, member.report = process, False, {}
        ready = threading.Event()
        assert process.stdout is not None
        threading.Thread(target=read_ready_line, args=(member, process.stdout, ready), daemon=True).start()
        return member, ready

    def pause(self, member: Member) -> int:
        """Pause a member with SIGSTOP. Returns a timestamp taken just before the signal."""
        at_ns = now_ns()
        self._signal(member, signal.SIGSTOP)
        member.paused = True
        return at_ns

    def resume(self, member: Member) -> int:
        """Resume a paused member. Returns a timestamp taken just before the signal."""
        at_ns = now_ns()
        self._signal(member, signal.SIGCONT)
        member.paused = False
        return at_ns

    def kill(self, member: Member) -> int:
        """Kill a member with SIGKILL. Returns a timestamp taken just before the signal."""
        at_ns = now_ns()
        self._signal(member, signal.SIGKILL)
        assert member.process is not None
        member.process.wait(STOP_TIMEOUT_S)
        close_pipes(member)
        return at_ns

    def terminate(self, member: Member) -> int:
        """Stop a member with SIGTERM and wait for it. Returns a timestamp taken just before the signal."""
        at_ns = now_ns()
        self._signal(member, signal.SIGTERM)
        assert member.process is not None
        member.process.wait(STOP_TIMEOUT_S)
        close_pipes(member)
        return at_ns

    def end_load(self) -> None:
        """Make every member stop its test load."""
        for member in self.members.values():
            self._signal(member, signal.SIGUSR1)

    def exited_member(self, ignoring: Collection[int] = ()) -> Member | None:
        """Return a member whose process has exited and whose id is not in `ignoring`, or None."""
        for member in self.members.values():
            if member.id not in ignoring and member.process is not None and member.process.poll() is not None:
                return member
        return None

    def stop(self) -> dict[int, int | None]:
        """Stop the members gracefully, killing any that take too long. Returns the exit codes."""
        running = {m.id: m.process for m in self.members.values() if m.process is not None and m.process.poll() is None}
        for id, process in running.items():
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(signal.SIGTERM)
                process.send_signal(signal.SIGCONT)
            self.members[id].paused = False
        deadline = time.monotonic() + STOP_TIMEOUT_S
        codes: dict[int, int | None] = {}
        for id, process in running.items():
            try:
                codes[id] = process.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(STOP_TIMEOUT_S)
                codes[id] = None
        for member in self.members.values():
            close_pipes(member)
        return codes

    def log_tail(self, member: Member, lines: int = 8) -> str:
        """Return the last lines of a member's log."""
        with contextlib.suppress(OSError):
            return "\n".join(member.log_path.read_text(encoding="utf-8", errors="replace").splitlines()[-lines:])
        return ""

    def _signal(self, member: Member, number: signal.Signals) -> None:
        if member.process is not None and member.process.poll() is None:
            member.process.send_signal(number)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        with self._reservation:
            self.stop()


def close_pipes(member: Member) -> None:
    """Close the pipes to a process that has exited."""
    if member.process is not None:
        for pipe in (member.process.stdin, member.process.stdout):
            if pipe is not None:
                pipe.close()


def read_ready_line(member: Member, stream: IO[str], ready: threading.Event) -> None:
    """Wait for the line that a member prints when it is ready."""
    with contextlib.suppress(ValueError, OSError):
        line = stream.readline()
        if line:
            # The startup line is not a valid status report (its `redis` field differs), so take only the pid from it.
            member.report = {"state": "follower", "lease_clock_ns": now_ns(), "pid": json.loads(line)["pid"]}
            member.heard_ns = now_ns()
    ready.set()


class Watch:
    """Polls the members in the background until closed."""

    def __init__(self, cluster: DemoCluster) -> None:
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._poll_loop, args=(member,), name=f"watch-{member.id}", daemon=True)
            for member in cluster.members.values()
        ]
        for thread in self._threads:
            thread.start()

    def _poll_loop(self, member: Member) -> None:
        while not self._stop.wait(POLL_INTERVAL_S):
            ask(member)

    def close(self) -> None:
        """Stop polling."""
        self._stop.set()
        for thread in self._threads:
            thread.join(2 * POLL_TIMEOUT_S)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()


def ask(member: Member) -> bool:
    """Poll one member. Returns whether it answered."""
    if member.paused or member.process is None or member.process.poll() is not None:
        return False
    try:
        report = cast("ObservedMember", ask_status(member.admin, timeout=POLL_TIMEOUT_S))
    except TenureError, OSError:
        return False
    if report.get("pid") == member.process.pid and "term" in report and not member.paused:
        member.report, member.heard_ns = report, now_ns()
    return True
