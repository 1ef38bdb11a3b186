"""Runs fault-injection campaigns: injects faults one at a time under a workload, then checks the recorded history.

The first round injects every fault in order, so that short runs cover them all. Later rounds are shuffled. The seed
determines the faults and the clients' choices, but not how they interleave.
"""

import abc
import argparse
import contextlib
import itertools
import math
import random
import shutil
import tempfile
import threading
import time
import traceback
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
lazy from collections.abc import Callable, Iterable, Iterator

from tests.harness.waiting import HANG_S


@dataclass
class Report:
    """The results of a run.

    Attributes:
        faults: injection counts by method name.
        notes: extra lines to print.
        wrong: correctness errors.
        slow: missed time limits. These always fail the command, but fail a test only with `--speed`.
    """

    seed: int
    seconds: float = 0.0
    operations: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    notes: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    slow: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        def listed(counts: Counter[str]) -> str:
            return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items())) or "none"

        result = f"{len(self.wrong)} WRONG" if self.wrong else "nothing is wrong"
        head = [f"seed {self.seed}, {self.seconds:.0f} s: {result}", f"operations: {listed(self.operations)}"]
        return "\n".join([*head, f"faults: {listed(self.faults)}", *self.notes, *self.slow, *self.wrong])


class Campaign(abc.ABC):
    """One run. A subclass supplies the workload, the faults and the checker.

    Attributes:
        folder: for histories and logs.
        stack: stops the servers and processes after the check.
        over: set when the last fault has ended, or a background thread has failed.
    """

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder, self.seed = folder, seed
        self.random = random.Random(seed)
        self.report = Report(seed)
        self.stack = contextlib.ExitStack()
        self.over = threading.Event()
        self._threads: list[threading.Thread] = []

    @abc.abstractmethod
    def start(self) -> None:
        """Start the servers and the workload."""

    @abc.abstractmethod
    def faults(self) -> list[Callable[[], object]]:
        """Return the faults of one round. Each injects and reverts a fault, or returns False if skipped."""

    @abc.abstractmethod
    def recover(self) -> None:
        """Wait until the workload makes progress. Called before each fault, and after the last."""

    @abc.abstractmethod
    def count(self) -> int:
        """Return the number of operations so far."""

    @abc.abstractmethod
    def finish(self) -> None:
        """Stop the workload, so that its histories are complete."""

    @abc.abstractmethod
    def check(self) -> Iterable[str | None]:
        """Check the histories, add operation counts to the report, and yield error messages."""

    def in_background(self, work: Callable[..., object], *arguments: object) -> None:
        """Run `work` in a thread. It must return once `over` is set. An exception ends the run."""

        def run() -> None:
            with self._reporting_errors():
                work(*arguments)

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()

    def run(self, *, rounds: int = 1, operations: int = 0, seconds: float = 0.0, limit_s: float = math.inf) -> Report:
        """Run for at least this many rounds, operations and seconds. No fault begins after `limit_s`."""
        began = time.monotonic()

        def has_enough(rounds_done: int) -> bool:
            passed_s = time.monotonic() - began
            is_complete = rounds_done >= rounds and passed_s >= seconds and self.count() >= operations
            return is_complete or passed_s > limit_s or self.over.is_set()

        with self.stack, self._reporting_errors():
            self.start()
            try:
                self.recover()
                for _, fault in itertools.takewhile(lambda step: not has_enough(step[0]), self._schedule()):
                    if fault() is not False:
                        self.report.faults[fault.__name__.replace("_", " ")] += 1
                    self.recover()
            finally:
                self.over.set()
                for thread in self._threads:
                    thread.join(2 * HANG_S)
            assert not any(thread.is_alive() for thread in self._threads), "a client never got an answer"
            self.finish()
            self.report.wrong += filter(None, self.check())
        self.report.seconds = time.monotonic() - began
        return self.report

    def _schedule(self) -> Iterator[tuple[int, Callable[[], object]]]:
        """Yield (completed rounds, fault) pairs indefinitely."""
        for number in itertools.count():
            faults = self.faults()
            if number:
                self.random.shuffle(faults)
            yield from ((number, fault) for fault in faults)

    @contextlib.contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception:  # noqa: BLE001 - recorded in the report
            self.report.wrong.append(traceback.format_exc())
            self.over.set()


def parser_for(package: str, description: str) -> argparse.ArgumentParser:
    """Return a parser with the common campaign options."""
    parser = argparse.ArgumentParser(prog=f"python -m {package}", description=description)
    parser.add_argument("--seed", type=int, default=1, help="what the clients' choices and the faults are drawn from")
    parser.add_argument("--keep", type=Path, help="copy histories and logs there")
    return parser


def main(parser: argparse.ArgumentParser, run: Callable[[Path, argparse.Namespace], Report]) -> int:
    """Run a campaign in a temporary folder, and print its report. Returns the exit status."""
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tenure-campaign-") as folder:
        report = run(Path(folder), options)
        keep = options.keep or (tempfile.mkdtemp(prefix="tenure-campaign-") if report.wrong else None)
        if keep is not None:
            shutil.copytree(
                folder, keep, dirs_exist_ok=True, ignore=shutil.ignore_patterns("member-?", "data", "*.ctl")
            )
            report.notes.append(f"histories and logs are in {keep}")
    print(report)
    return int(bool(report.wrong or report.slow))
