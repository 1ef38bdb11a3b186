"""Uses strace to check that each system syncs its writes, so that the comparison is fair."""

import contextlib
import re
import signal
import subprocess
from pathlib import Path

from benchmarks.peers.clusters import Cluster

SYNC = re.compile(r"\bf(?:data)?sync\(|RWF_DSYNC")  # cowsql uses io_submit with RWF_DSYNC
LOAD_S = 0.4


class NotSynced(Exception):
    """Raised if a system does not appear to sync every write."""


@contextlib.contextmanager
def traced(pid: int, file: Path):
    command = ["strace", "-f", "-s1", "-e", "fsync,fdatasync,io_submit", "-o", file, "-p", str(pid)]
    tracer = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        if "attached" not in (message := tracer.stderr.readline()):
            raise NotSynced(f"cannot count the syncs. Run as root, or allow ptrace. {message.strip()}")
        yield
    finally:
        tracer.send_signal(signal.SIGINT)
        tracer.communicate()


def are_enough(syncs: list[int], writes: int, durable_copies: int) -> bool:
    """Return whether there were enough syncs to put each sequential write on `durable_copies` disks.

    Counts are summed across members, because a lagging member syncs several writes at once, and the majority can
    include a different follower for each write.
    """
    return sum(min(count, writes) for count in syncs) >= durable_copies * writes > 0


def check_syncs(cluster: Cluster, verb: str) -> None:
    """Trace the members while one caller writes, and raise `NotSynced` if they sync too rarely."""
    files = {member.pid: cluster.folder / f"trace-{member.pid}" for member in cluster.members}
    with contextlib.ExitStack() as stack:
        for pid, file in files.items():
            stack.enter_context(traced(pid, file))
        writes = int(cluster.measure(verb, 1, LOAD_S).calls)
    syncs = [len(SYNC.findall(file.read_text(encoding="utf-8"))) for file in files.values()]
    summary = f"{cluster.system}: the members synced {syncs} times for {writes} writes"
    if not are_enough(syncs, writes, cluster.durable_copies):
        raise NotSynced(f"{summary}, but {cluster.durable_copies} of them must sync each write. Check their settings.")
    print(summary, flush=True)
