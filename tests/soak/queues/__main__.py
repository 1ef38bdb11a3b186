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
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.queues.campaign import Queues
from tests.soak.queues.libraries import WORKERS, install


def run(folder: Path, options: argparse.Namespace) -> Report:
    install()
    sizes = {"jobs": options.jobs, "seconds": options.seconds, "kill_every_s": options.kill_every}
    campaign = Queues(folder, options.seed, names=options.names, at=options.at, **sizes)
    return campaign.run(operations=options.jobs * len(options.names))


if __name__ == "__main__":
    parser = parser_for(__package__, (__doc__ or "").split("\n", 1)[0])
    parser.add_argument("names", nargs="*", default=[*WORKERS], help=f"of {', '.join(WORKERS)}; all of them without")
    parser.add_argument("--jobs", type=int, default=5000, help="for each library")
    parser.add_argument("--seconds", type=float, default=120.0, help="over which they come")
    parser.add_argument("--kill-every", type=float, default=10.0, metavar="SECONDS")
    parser.add_argument("--at", choices=["follower", "address", "redis-server"], default="follower")
    sys.exit(main(parser, run))
