"""`tenure demo --groups`: runs a store with several three-member groups and generates load with `tenure.connect`.

Each group has its own load thread, so the table shows that one leader's failure does not delay the other groups.
"""

import contextlib
import itertools
import threading
import time
from collections import Counter

import click

from tenure._api.groups import slot_of, slots_of
from tenure._remote.store import connect
from tenure.cli.demo.cluster import READY_TIMEOUT_S, DemoFailure, Watch, ask
from tenure.errors import OutcomeUnknown, TenureError
lazy from tenure.cli.demo.cluster import DemoCluster, Member
lazy from tenure.store import Store

__all__ = ["GroupsDemo"]

KEYS_PER_GROUP = 1000  # per group
FAIL_AFTER_S = 4
RECOVER_AFTER_S = 4
ROW_FORMAT = "{:>4}  {:>5}  {:<11}  {:>6}  {:>6}  {:>8}"


class Load:
    """Generates load on one group by incrementing counters and reading them back.

    Attributes:
        counts: counters for successful `calls`, `stale` reads, `unknown` outcomes and other `errors`.
    """

    def __init__(self, store: Store, slots: range, rate: float) -> None:
        names = (f"visits/{number}" for number in itertools.count())
        self._keys = list(itertools.islice((name for name in names if slot_of(name) in slots), KEYS_PER_GROUP))
        self._store, self._pause_s = store, 2 / rate
        self.counts = Counter({"calls": 0, "stale": 0, "unknown": 0, "errors": 0})
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="demo-load", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the load and wait for the call in progress."""
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        for key in itertools.cycle(self._keys):
            if self._stopping.wait(self._pause_s):
                return
            try:
                written = self._store.increment(key)
                self.counts["stale"] += int(self._store.get(key, b"0")) < written
                self.counts["calls"] += 2
            except TenureError as error:
                self.counts["unknown" if isinstance(error, OutcomeUnknown) else "errors"] += 1


class GroupsDemo:
    """One run of the multi-group demo. Must be used on the main thread."""

    def __init__(self, cluster: DemoCluster, rate: float) -> None:
        self._cluster, self._rate = cluster, rate
        by_group = itertools.groupby(cluster.members.values(), lambda member: member.group)
        self._groups = [list(members) for _, members in by_group]
        self._addresses = "+".join(",".join(member.redis for member in group) for group in self._groups)
        self._failed: Member | None = None
        self._has_successor = False

    def run(self, seconds: float | None, how: str | None) -> bool:
        """Run for `seconds` or until interrupted. Returns whether all checks passed."""
        count = len(self._groups)
        click.echo(f"starting {count} groups of three members")
        self._cluster.start()
        with Watch(self._cluster), connect(self._addresses) as store, contextlib.ExitStack() as stack:
            if not store.is_ready(timeout=READY_TIMEOUT_S):
                raise DemoFailure("a group did not elect a leader in time")
            self._print_instructions()
            loads = [Load(store, slots_of(group, count), self._rate / count) for group in range(count)]
            for load in loads:
                stack.callback(load.close)
            stack.callback(self._revive_failed_member)
            try:
                self._run_and_show(loads, seconds, how)
            except KeyboardInterrupt:
                if seconds is not None:
                    raise
        return self._check(loads, fails=how is not None)

    def _print_instructions(self) -> None:
        first = self._groups[0][0]
        click.echo(f"Redis: redis-cli -c -p {first.redis.rpartition(':')[2]} incr visits")
        click.echo(f'Python: tenure.connect("{self._addresses}")')
        click.echo(f"status: tenure status {first.admin}")
        click.echo(f"settings, logs and data: {self._cluster.directory}\n")
        click.echo(ROW_FORMAT.format("s", "group", "slots", "leader", "keys", "calls/s"))

    def _run_and_show(self, loads: list[Load], seconds: float | None, how: str | None) -> None:
        began, before, back_at = time.monotonic(), [0] * len(loads), None
        for second in itertools.takewhile(lambda elapsed: seconds is None or elapsed <= seconds, itertools.count(1)):
            time.sleep(max(0.0, began + second - time.monotonic()))
            if (ended := self._cluster.exited_member()) is not None and ended is not self._failed:
                raise DemoFailure(f"member {ended.id} exited unexpectedly:\n{self._cluster.log_tail(ended)}")
            calls = [load.counts["calls"] for load in loads]
            for group, (now, earlier) in enumerate(zip(calls, before, strict=True)):
                self._show_group(second, group, now - earlier)
            before = calls
            if (leader := self._leader(0)) is None or how is None:
                continue
            if self._failed is None and second >= FAIL_AFTER_S:
                self._failed, back_at = leader, second + RECOVER_AFTER_S
                (self._cluster.pause if how == "pause" else self._cluster.kill)(leader)
                click.echo(
                    f"Member {leader.id}, the leader of group 0, was {'stopped' if how == 'pause' else 'killed'}."
                )
            elif self._failed is not None and back_at is not None and second >= back_at:
                self._has_successor, back_at = True, None
                click.echo(f"Member {leader.id} has taken over. Member {self._failed.id} is coming back.")
                self._revive_failed_member()

    def _show_group(self, second: int, group: int, calls: int) -> None:
        slots, leader = slots_of(group, len(self._groups)), self._leader(group)
        keys = self._keys(group)
        cells = (f"{slots[0]}-{slots[-1]}", "none" if leader is None else leader.id, f"{keys:,}", f"{calls:,}")
        click.echo(ROW_FORMAT.format("" if group else second, group, *cells))

    def _keys(self, group: int) -> int:
        return int(max(member.report.get("keys", 0) for member in self._groups[group]))

    def _leader(self, group: int) -> Member | None:
        leading = [member for member in self._groups[group] if member.leads]
        return max(leading, key=lambda member: member.report.get("term", 0), default=None)

    def _revive_failed_member(self) -> None:
        if self._failed is not None and self._failed.paused:
            self._cluster.resume(self._failed)
        elif self._failed is not None and self._failed.state == "down":
            self._cluster.start([self._failed.id])

    def _check(self, loads: list[Load], *, fails: bool) -> bool:
        total = sum((load.counts for load in loads), Counter())
        for member in self._cluster.members.values():
            ask(member)
        keys = [self._keys(group) for group in range(len(self._groups))]
        codes = self._cluster.stop()
        is_clean = len(codes) == len(self._cluster.members) and all(code == 0 for code in codes.values())
        calls = f"{total['calls']:,} calls, {total['unknown']} with an unknown outcome, {total['errors']} other errors"
        checks = [
            (all(load.counts["calls"] for load in loads), calls),
            (total["stale"] == 0, f"{total['stale']} stale reads"),
            (all(keys), f"the groups have {', '.join(f'{count:,}' for count in keys)} keys"),
            *([(self._has_successor, "another member took over in group 0")] if fails else []),
            (is_clean, "all members stopped cleanly" if is_clean else f"exit codes of the members: {codes}"),
        ]
        for passed, sentence in checks:
            click.echo(f"{click.style('ok  ', fg='green') if passed else click.style('FAIL', fg='red')} {sentence}")
        return all(passed for passed, _ in checks)
