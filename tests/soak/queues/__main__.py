"""Tests job queue libraries while the leader is killed every ten seconds. `python -m tests.soak.queues`

Celery, RQ, Dramatiq, Huey, taskiq and BullMQ each get a worker process and a database on a three-process cluster.
Each receives 5000 jobs, spread over two minutes. A job writes its number to a file.

`--at follower`: clients connect to one member, which is never killed and gives up leadership if elected. Every
acknowledged job must run exactly once, since the follower retries unanswered requests and duplicates are discarded.
Otherwise, the exit status is 1.

`--at address`: clients connect through a load balancer, and are disconnected when their member dies. Depending on the
library, an in-flight job may then run late, twice or never, so the results are only reported.

`--at redis-server`: for comparison, kills and restarts a single redis-server that syncs every write.

The first run installs the libraries into `build/queues`.
"""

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
