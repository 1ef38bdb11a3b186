"""`tenure demo`: runs a cluster of three members on this machine and shows it at work.

Three `tenure serve` processes, each with its own directory and log, form a Raft cluster. The leader generates a small
mixed load in-process, so the latencies match what a server would see. `--fail-leader` stops the leader and shows
its lease expiring before a successor takes over. See `groups.py` for `--groups`.

Exit codes: 0 success, 1 failure (explained at the end of the output), 130 interrupted.
"""

import contextlib
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Literal
lazy from collections.abc import Callable, Iterator

import click

from tenure.cli.admin_options import refuse_typed_options
from tenure.cli.directory_type import Directory
from tenure.engine._directory.share import MAX_GROUPS
lazy from tenure._observation.schema import ObservedMember
lazy from tenure.cli.demo.cluster import DemoCluster, Member
lazy from tenure.cli.demo.redis import RedisClients
lazy from tenure.cli.demo.view import Failover, Scene

__all__ = ["demo"]

FAIL_AFTER_S = 4.0
RECOVER_AFTER_S = 1.5
CONVERGENCE_TIMEOUT_S = 5.0
FRAME_INTERVAL_S = 0.1
PLAIN_FRAME_S = 1.0
REDIS_RATE = 100.0
MIN_DURATION_S = 3.0
MIN_DURATION_WITH_FAILURE_S = 12.0
EXIT_FAILED = 1
EXIT_INTERRUPTED = 130

StopMethod = Literal["pause", "kill"]


def run_postgresql_demo(url: str, seconds: float | None, rate: float, *, kills_chief: bool) -> None:
    from tenure.cli.admin_options import call_or_exit
    from tenure.cli.postgresql import database_url

    def show() -> None:
        from tenure.cli.demo import postgresql

        postgresql.run(database_url(url), seconds, rate, kills_chief=kills_chief)

    call_or_exit(show, as_json=False)


@click.command("demo")
@click.option("--seconds", type=click.FloatRange(MIN_DURATION_S), help="How long to run. [default: until Ctrl-C]")
@click.option(
    "--fail-leader",
    is_flag=True,
    help=f"Stop the leader after {FAIL_AFTER_S:.0f} s and show how another member takes over.",
)
@click.option(
    "--how",
    type=click.Choice(["pause", "kill"]),
    default="pause",
    show_default=True,
    help="How --fail-leader stops the leader.",
)
@click.option(
    "--dir",
    "directory",
    type=Directory(Path.is_dir, path_type=Path),
    help="Keep the members' data in this directory.",
)
@click.option("--rate", type=click.FloatRange(16, 100_000), default=400.0, show_default=True, help="Calls per second.")
@click.option(
    "--plain", is_flag=True, help="Print plain lines instead of a live view. This is the default without a terminal."
)
@click.option(
    "--events", is_flag=True, help="In plain output, print only events and the summary, without the per-second figures."
)
@click.option(
    "--url", metavar="URL", help="Run three instances on this PostgreSQL database instead, in a temporary store."
)
@click.option(
    "--groups",
    type=click.IntRange(1, MAX_GROUPS),
    default=1,
    show_default=True,
    help="Spread the keys over this many groups, each with three members of its own.",
)
def demo(
    seconds: float | None,
    fail_leader: bool,
    how: StopMethod,
    directory: Path | None,
    rate: float,
    plain: bool,
    url: str | None,
    groups: int,
    events: bool = False,
) -> None:
    """Run a cluster of three members on this machine and show it at work."""
    from tenure.cli.demo.cluster import DemoCluster, DemoFailure

    plain = plain or not sys.stdout.isatty()  # a live view needs a terminal
    for number in (signal.SIGTERM, signal.SIGHUP):  # clean up on these signals as on Ctrl-C
        signal.signal(number, signal.default_int_handler)
    if fail_leader and seconds is not None and seconds < MIN_DURATION_WITH_FAILURE_S:
        raise click.BadParameter(
            f"a fail-over needs at least {MIN_DURATION_WITH_FAILURE_S:.0f} s", param_hint="--seconds"
        )
    if not fail_leader:
        refuse_typed_options("it applies only to --fail-leader: add that option, or leave it out", "how")
    if url is not None:
        if how == "pause":
            refuse_typed_options("an instance on PostgreSQL is always killed: leave it out", "how")
        if directory is not None:
            raise click.UsageError("Specify either --dir or --url, not both.")
        if groups > 1:
            raise click.UsageError("A store in PostgreSQL has only one group: specify either --groups or --url.")
        run_postgresql_demo(url, seconds, rate, kills_chief=fail_leader)
        return
    with contextlib.ExitStack() as stack:
        try:
            if directory is None:
                directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-demo-")))
            directory.mkdir(parents=True, exist_ok=True)
            if groups > 1:
                from tenure.cli.demo.groups import GroupsDemo

                cluster = stack.enter_context(DemoCluster(directory, rate=None, groups=groups))
                result = 0 if GroupsDemo(cluster, rate).run(seconds, how if fail_leader else None) else EXIT_FAILED
            else:
                cluster = stack.enter_context(DemoCluster(directory, rate=rate, config={"reads": "everywhere"}))
                result = Demo(cluster, seconds, how if fail_leader else None, plain, only_events=events).run()
        except DemoFailure as failure:
            click.echo(f"tenure demo: {failure}", err=True)
            result = EXIT_FAILED
        except KeyboardInterrupt:
            result = EXIT_INTERRUPTED
    sys.exit(result)


class Demo:
    """One run of the demo. Must be used on the main thread."""

    def __init__(
        self, cluster: DemoCluster, seconds: float | None, how: StopMethod | None, plain: bool, *, only_events: bool
    ) -> None:
        self.cluster = cluster
        self.seconds = seconds
        self.how = how
        self.plain = plain
        self.only_events = only_events
        self.failover: Failover | None = None
        self._killed_reports: list[ObservedMember] = []  # final reports of the processes that the demo killed
        self._killed_by_user: list[int] = []  # without a time limit, the user may experiment with the members
        self._latencies: dict[str, dict[str, int]] = {}
        self._latencies_member_id = 0
        self._began = time.monotonic()
        self._printed_event_count = 0
        self._clients: RedisClients | None = None

    # --------------------------------------------------------------------------------------------------- -- running

    def run(self) -> int:
        """Start the members, display their progress, stop them and check the results. Returns the exit code."""
        from tenure.cli.demo.cluster import Watch
        from tenure.cli.demo.view import read_comparison_lines

        self._echo_if_plain("starting three members")
        self.cluster.start()
        with Watch(self.cluster), self._canvas() as draw:
            self._began = time.monotonic()
            interrupted = False
            try:
                for _ in self._frames(draw):
                    self._advance_failover()
            except KeyboardInterrupt:
                interrupted = self.seconds is not None
            self._resume_all()
            if self._clients is not None:
                self._clients.close()
            self.cluster.end_load()
            settled = self._await_convergence(draw)
        scene = self.scene()
        codes = self.cluster.stop()
        exit_code = self._check(scene, settled, codes, interrupted)
        if self.plain and (table := read_comparison_lines(scene.latencies)):
            click.echo("\n".join(["", *table]), err=True)  # keep standard output machine-readable
        return exit_code

    def _frames(self, draw: Callable[[Scene], None]) -> Iterator[None]:
        while self.seconds is None or time.monotonic() - self._began < self.seconds:
            self._check_cluster()
            draw(self.scene())
            yield
            time.sleep(FRAME_INTERVAL_S if self.failover is None or self.failover.seen else FRAME_INTERVAL_S / 2)

    def _check_cluster(self) -> None:
        from tenure.cli.demo.cluster import DemoFailure

        killed_leader = [self.failover.old] if self.failover and self.failover.how == "kill" else []
        if (ended := self.cluster.exited_member([*killed_leader, *self._killed_by_user])) is not None:
            if self.seconds is not None or not ended.was_killed:
                raise DemoFailure(f"member {ended.id} exited unexpectedly:\n{self.cluster.log_tail(ended)}")
            self._killed_by_user.append(ended.id)
            self._echo_if_plain(f"member {ended.id} was stopped from outside; the others go on without it")
        leader = self._leader()
        if leader is not None and self._clients is None:
            from tenure.cli.demo.redis import RedisClients

            self._clients = RedisClients([member.redis for member in self.cluster.members.values()], REDIS_RATE)
        if leader is not None and leader.report.get("latencies", {}).get("lease_read", {}).get("count"):
            self._latencies, self._latencies_member_id = leader.report["latencies"], leader.id

    def _leader(self) -> Member | None:
        leading = [member for member in self.cluster.members.values() if member.leads]
        return max(leading, key=lambda member: member.report.get("term", 0), default=None)

    def _advance_failover(self) -> None:
        """Advance the failover by one step."""
        if self.how is None:
            return
        if self.failover is None:
            leader = self._leader()
            if time.monotonic() - self._began >= FAIL_AFTER_S and leader is not None and leader.lease_left_ns:
                self.failover = self._stop_leader(leader, self.how)
        elif not self.failover.seen:
            self._track_new_leader(self.failover)
        elif not self.failover.resumed_ns:
            self._revive_old_leader(self.failover)
        elif not self.failover.back_ns:
            self._track_rejoin(self.failover)

    def _stop_leader(self, leader: Member, how: StopMethod) -> Failover:
        from tenure.cli.demo.cluster import ask
        from tenure.cli.demo.view import Failover

        ask(leader)  # refresh the remaining lease time just before stopping the leader
        left_ns = leader.lease_left_ns
        stopped_ns = self.cluster.pause(leader) if how == "pause" else self.cluster.kill(leader)
        return Failover(
            old=leader.id,
            old_term=leader.report["term"],
            how=how,
            stopped_ns=stopped_ns,
            lease_left_ns=left_ns,
            lease_duration_ns=leader.report["lease_duration_ns"],
        )

    def _track_new_leader(self, failover: Failover) -> None:
        leader = self._leader()
        if leader is None or leader.id == failover.old or leader.report["term"] <= failover.old_term:
            return
        term = leader.report["term"]
        if term != failover.new_term:
            failover.new, failover.new_term = leader.id, term
            failover.first_write_ns = failover.first_lease_read_ns = 0
        for event in leader.report.get("events", ()):
            if event["event"] == "role" and event["state"] == "leader" and event["term"] == term:
                failover.elected_ns = event["at_ns"]
        leadership = leader.report.get("leadership", {})
        if leadership.get("term") == term and failover.elected_ns:
            failover.first_write_ns = leadership["first_write_ns"]
            failover.first_lease_read_ns = leadership["first_lease_read_ns"]
            # The election time comes from a log message, so it can be later than the new leader's first calls.
            instants = (failover.elected_ns, failover.first_write_ns, failover.first_lease_read_ns)
            failover.elected_ns = min(filter(None, instants))

    def _revive_old_leader(self, failover: Failover) -> None:
        from tenure._core.clock import now_ns

        if now_ns() - failover.first_lease_read_ns < RECOVER_AFTER_S * 1e9:
            return
        old = self.cluster.members[failover.old]
        if failover.how == "pause":
            failover.resumed_ns = self.cluster.resume(old)
        else:
            self._killed_reports.append(old.report)
            failover.resumed_ns = now_ns()
            self.cluster.start([old.id])

    def _track_rejoin(self, failover: Failover) -> None:
        old = self.cluster.members[failover.old]
        if old.heard_ns < failover.resumed_ns or old.report.get("term", 0) < failover.new_term:
            return
        for event in old.report.get("events", ()):
            later = event["at_ns"] >= failover.resumed_ns
            if later and event["event"] == "role" and event["state"] == "follower" and event["leader"]:
                failover.back_ns = event["at_ns"]
                return

    def _resume_all(self) -> None:
        for member in self.cluster.members.values():
            if member.paused:
                self.cluster.resume(member)
        down = [id for id in self._killed_by_user if self.cluster.members[id].was_killed]
        self._killed_reports += [self.cluster.members[id].report for id in down]
        self.cluster.start(down)

    def _await_convergence(self, draw: Callable[[Scene], None]) -> bool:
        """Wait until all members have the same applied index and state. Returns False on timeout."""
        deadline = time.monotonic() + CONVERGENCE_TIMEOUT_S
        while time.monotonic() < deadline:
            time.sleep(2 * FRAME_INTERVAL_S)
            reports = [member.report for member in self.cluster.members.values()]
            indexes = {(report.get("applied_index"), report.get("last_index")) for report in reports}
            if len(indexes) == 1 and len({report.get("state_hash") for report in reports}) == 1:
                draw(self.scene())
                return True
        return False

    # --------------------------------------------------------------------------------------------------- --- drawing

    def scene(self) -> Scene:
        """Collect the data for the next frame."""
        from tenure.cli.demo.view import Scene, totals

        members = list(self.cluster.members.values())
        total = totals([*self._killed_reports, *(member.report for member in members)])
        latencies = dict(self._latencies)
        if self._clients is not None:
            latencies |= self._clients.latencies()
            total.redis = dict(self._clients.counts)
            total.stale += total.redis["stale"]
        return Scene(
            members=members,
            elapsed_s=time.monotonic() - self._began,
            seconds=self.seconds,
            totals=total,
            latencies=latencies,
            measured_in=self._latencies_member_id,
            directory=str(self.cluster.directory),
            connect=self._connect(),
            failover=self.failover,
        )

    def _connect(self) -> list[tuple[str, str]]:
        first = self.cluster.members[1]
        ports = [member.redis.rpartition(":")[2] for member in self.cluster.members.values()]
        others = [member.admin.rpartition(":")[2] for member in self.cluster.members.values() if member is not first]
        return [  # a terminal with few rows shows only the first entries
            ("in a browser", f"http://{first.admin}/  (or port {', '.join(others)})"),
            ("Redis", f"redis-cli -p {ports[0]} incr visits  (or -p {', '.join(ports[1:])})"),
            ("status", f"tenure status {first.admin}"),
            ("metrics", f"curl http://{first.admin}/metrics"),
            ("logs and data", str(self.cluster.directory)),
        ]

    @contextlib.contextmanager
    def _canvas(self) -> Iterator[Callable[[Scene], None]]:
        """Yield a function that draws a scene, either as a live view or as plain lines."""
        from rich.console import Console
        from rich.live import Live

        from tenure.cli.demo.view import legend, plain_line, render

        if self.plain:
            for what, command in self._connect():
                self._echo_if_plain(f"{what}: {command}")
            last = -PLAIN_FRAME_S

            def write(scene: Scene) -> None:
                nonlocal last
                self._print_events()
                if not self.only_events and scene.elapsed_s - last >= PLAIN_FRAME_S:
                    last = scene.elapsed_s
                    self._echo_if_plain(plain_line(scene))

            yield write
            return
        console = Console()
        console.print(legend())
        with Live(console=console, auto_refresh=False, vertical_overflow="ellipsis") as live:
            yield lambda scene: live.update(render(scene, *console.size), refresh=True)
        if not console.is_terminal:
            console.print()  # the last frame ends without a newline

    def _print_events(self) -> None:
        if self.failover is None:
            return
        story = self.failover.list_events()
        for since_ns, _, sentence in story[self._printed_event_count :]:
            self._echo_if_plain(f"failover +{since_ns / 1e6:.0f}ms {sentence}")
        self._printed_event_count = len(story)

    def _echo_if_plain(self, line: str) -> None:
        if self.plain:
            click.echo(line)

    # --------------------------------------------------------------------------------------------------- ---- checks

    def _check(self, scene: Scene, settled: bool, codes: dict[int, int | None], interrupted: bool) -> int:
        total = scene.totals
        redis = total.redis
        checks = [
            (total.hits > 0, f"{total.hits:,} lease reads from memory, {total.misses:,} that asked a quorum instead"),
            (total.quorum_reads > 0, f"{total.quorum_reads:,} quorum reads"),
            (total.writes > 0, f"{total.writes:,} writes acknowledged, {total.unknown:,} with an unknown outcome"),
            (
                redis.get("gets", 0) > 0 and redis.get("incrs", 0) > 0,
                (
                    f"{redis.get('gets', 0):,} GET and {redis.get('incrs', 0):,} INCR over Redis connections, "
                    f"{redis.get('errors', 0):,} error replies, {redis.get('unanswered', 0):,} unanswered"
                ),
            ),
            (total.stale == 0, f"{total.stale} stale reads"),
            (settled, "all members hold the same state" if settled else "the members do not hold the same state"),
        ]
        if self.how is not None:
            checks += self._check_failover(self.failover)
        clean = all(code == 0 for code in codes.values()) and len(codes) == len(self.cluster.members)
        checks.append((clean, "all members stopped cleanly" if clean else f"exit codes of the members: {codes}"))
        for passed, sentence in checks:
            mark = click.style("ok  " if self.plain else "✓", fg="green")
            if not passed:
                mark = click.style("FAIL" if self.plain else "✗", fg="red", bold=True)
            click.echo(f"{mark} {sentence}")
        if interrupted:
            return EXIT_INTERRUPTED
        return 0 if all(passed for passed, _ in checks) else EXIT_FAILED

    @staticmethod
    def _check_failover(failover: Failover | None) -> list[tuple[bool, str]]:
        if failover is None:
            return [(False, "could not stop the leader: no member held a lease")]
        if not failover.seen:
            return [(False, f"no member took over from member {failover.old}")]
        margin_ms = (failover.elected_ns - failover.latest_lease_end_ns) / 1e6
        back = failover.back_ns > 0
        return [
            (
                failover.safe,
                f"the old lease was over at least {margin_ms:.0f} ms before member {failover.new} took over",
            ),
            (
                back,
                f"member {failover.old} came back as a follower"
                if back
                else f"member {failover.old} did not come back",
            ),
        ]
