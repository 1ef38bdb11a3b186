"""Queues of jobs while the leader is killed every ten seconds. `python -m tests.soak.queues`

Celery, RQ, Dramatiq, Huey, taskiq and BullMQ, each with its own worker process and a database of its own, on three
members as three processes. Each gets 5000 jobs, evenly over two minutes; a job writes its number into a file.

Three places for the clients:

`--at follower`: all speak to one member, which hands leadership over whenever it gets it. The leaders die. Then

    what ran = what was acknowledged, each job once

since a follower repeats what a dead leader may not have answered, and nothing is carried out twice. The exit status
is 1 when it is not so.

`--at address`: all speak to an address behind which any living member answers, as behind a load balancer, and lose
their connections with their member. Each library handles lost connections in its own way, so this is only reported:
a job that a worker had been given in that moment may run late, twice or never.

`--at redis-server`: for comparison, a single redis-server that writes through, killed and started again.

The first run installs the libraries into `build/queues`.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import threading
import time
from pathlib import Path

from rich.progress import Progress

from .libraries import WORKERS, Library, install
from .servers import DOWN_S, Server, server

START_S = 3.0
PATIENCE_S = 40.0


def kill(one: Server, every_s: float, over: threading.Event) -> int:
    """Kill the leader repeatedly. Returns the number of kills."""
    killed = 0
    while not over.wait(every_s - DOWN_S):
        one.kill()
        killed += 1
    return killed


def wait_for_jobs(libraries: list[Library]) -> None:
    """Wait until all jobs have run, or there has been no progress for a while."""
    moved, seen = time.monotonic(), -1
    while any(one.missing() for one in libraries) and time.monotonic() < moved + PATIENCE_S:
        ran = sum(one.numbers("ran").total() for one in libraries)
        if ran != seen:
            moved, seen = time.monotonic(), ran
        time.sleep(0.5)


def judge(library: Library, jobs: int) -> bool:
    """Print the results of one library. Returns whether each job was acknowledged and ran once."""
    added, ran, missing = library.numbers("added"), library.numbers("ran"), library.missing()
    again, failed = ran.total() - len(ran), jobs - len(added)
    print(
        f"{library.name}: {len(added)} acknowledged, {failed} not; {len(ran)} ran, {again} times one ran again; "
        f"{library.workers} workers; missing: {sorted(missing)[:10] or 'none'}"
    )
    return not missing and not again and not failed and library.workers == 1


def run(names: list[str], jobs: int, seconds: float, every_s: float, *, at: str, keep: Path | None) -> int:
    libraries: list[Library] = []
    over = threading.Event()
    killed: list[int] = []
    with (
        tempfile.TemporaryDirectory(prefix="tenure-queues-") as place,
        server(at, Path(place)) as one,
        Progress(disable=not sys.stderr.isatty()) as progress,
    ):
        killer = threading.Thread(target=lambda: killed.append(kill(one, every_s, over)))
        try:
            libraries += [
                Library(name, Path(place, name), f"redis://{one.address}/{i}") for i, name in enumerate(names)
            ]
            time.sleep(START_S)
            killer.start()
            adding = [library.add(jobs, seconds) for library in libraries]
            task = progress.add_task("jobs", total=jobs * len(libraries))
            while any(process.poll() is None for process in adding):
                progress.update(task, completed=sum(library.numbers("ran").total() for library in libraries))
                time.sleep(1)
            over.set()
            killer.join()
            wait_for_jobs(libraries)
        finally:
            over.set()
            for library in libraries:
                library.end()
            if keep is not None:
                shutil.copytree(place, keep, dirs_exist_ok=True, ignore=shutil.ignore_patterns("member-?"))
        print(f"killed {killed[0]} times")
        exact = [judge(library, jobs) for library in libraries]
        return 0 if all(exact) or at != "follower" else 1


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.queues", description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("names", nargs="*", default=[*WORKERS], help=f"of {', '.join(WORKERS)}; all of them without")
    parser.add_argument("--jobs", type=int, default=5000, help="for each library")
    parser.add_argument("--seconds", type=float, default=120.0, help="over which they come")
    parser.add_argument("--kill-every", type=float, default=10.0, metavar="SECONDS")
    parser.add_argument("--at", choices=["follower", "address", "redis-server"], default="follower")
    parser.add_argument("--keep", type=Path, help="copy all logs there")
    arguments = parser.parse_args()
    install()
    return run(
        arguments.names, arguments.jobs, arguments.seconds, arguments.kill_every, at=arguments.at, keep=arguments.keep
    )


if __name__ == "__main__":
    sys.exit(main())
