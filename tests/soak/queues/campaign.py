"""Runs the queue libraries and repeatedly kills the leader."""

import contextlib
import time
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tests.harness.campaign import Campaign
from tests.harness.waiting import HANG_S, wait_until
from tests.soak.queues.libraries import Library
from tests.soak.queues.servers import DOWN_S, server


class Queues(Campaign):
    """Sends `jobs` jobs to each library in `names`, spread over `seconds`. See `__main__.py` for `at`."""

    def __init__(
        self,
        folder: Path,
        seed: int,
        *,
        names: list[str],
        jobs: int,
        seconds: float,
        kill_every_s: float,
        at: str = "follower",
    ) -> None:
        super().__init__(folder, seed)
        self.names, self.jobs, self.seconds, self.kill_every_s, self.at = names, jobs, seconds, kill_every_s, at

    def start(self) -> None:
        enter = self.stack.enter_context
        self.server = enter(server(self.at, self.folder))
        self.libraries = [
            enter(contextlib.closing(Library(name, self.folder / name, f"redis://{self.server.address}/{database}")))
            for database, name in enumerate(self.names)
        ]
        self.producers = [enter(library.add(self.jobs, self.seconds)) for library in self.libraries]
        wait_until(lambda: all(one.numbers("ran") for one in self.libraries), "each library has run a job")

    def faults(self) -> list[Callable[[], object]]:
        return [self.kills]

    def kills(self) -> None:
        self.server.kill()

    def recover(self) -> None:
        time.sleep(max(0.0, self.kill_every_s - DOWN_S))

    def count(self) -> int:
        """Count the jobs of finished producers."""
        return self.jobs * sum(producer.poll() is not None for producer in self.producers)

    def finish(self) -> None:
        """Wait until all jobs have run or progress stops."""

        def ran() -> int:
            return sum(one.numbers("ran").total() for one in self.libraries)

        def all_ran() -> bool:
            return not any(one.missing() for one in self.libraries)

        for producer in self.producers:
            producer.wait(self.seconds + HANG_S)
        with contextlib.suppress(AssertionError):  # `check` reports missing jobs
            while not all_ran():
                before = ran()
                wait_until(lambda before=before: ran() > before or all_ran())

    def check(self) -> Iterator[str]:
        """Report each library's results. Exactly-once execution is required only with `--at follower`."""
        for library in self.libraries:
            added, ran, missing = library.numbers("added"), library.numbers("ran"), library.missing()
            again, failed = ran.total() - len(ran), self.jobs - len(added)
            self.report.operations[f"jobs of {library.name}"] = len(added)
            line = (
                f"{library.name}: {len(added)} acknowledged, {failed} not; {len(ran)} ran, {again} times one ran "
                f"again; {library.workers} workers; missing: {sorted(missing)[:10] or 'none'}"
            )
            if self.at == "follower" and (missing or again or failed or library.workers != 1):
                yield f"{line}\n{library.process.describe()}"
            else:
                self.report.notes.append(line)
