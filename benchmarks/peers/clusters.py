"""Starts a three-process cluster and runs workloads against its leader.

The member program of each Raft library takes the arguments FOLDER ID ADDRESS ADDRESS ADDRESS. It reads commands of the
form "VERB COUNT SECONDS" from its standard input, and answers each with one line of numbers:

    leads       Answer 1 if this member is the leader, and 0 otherwise.
    fill        Write the first COUNT keys.
    holds       Wait until this member has the first COUNT keys.
    snapshot    Take a snapshot.
    write       Let COUNT callers make durable writes for SECONDS, and answer with the fields of a `Measurement`.
    read        Do the same with linearizable reads.

Some members have more variants of `write` and `read`. Keys are 16 bytes long and unordered. Values are 100 bytes long.
"""

import contextlib
import csv
import select
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.peers.systems import BUILD, COWSQL, MEMBER_COMMANDS

HOST = "127.0.0.1"
SIZE = 3
HOT_KEYS = 1000  # number of keys in the workloads
TIMEOUT_S = 60
SETS_PER_CLIENT_SECOND = 600  # used to convert a duration to a request count for redis-benchmark


class ClusterFailed(Exception):
    """A member exited or stopped answering."""


class Measurement(NamedTuple):
    calls: float
    seconds: float
    p50_s: float
    p99_s: float


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


class Cluster:
    """A three-member cluster for one Raft library. Load is generated in the leader's process."""

    durable_copies = 2  # how many members must have synced a write before it is acknowledged

    def __init__(self, system: str) -> None:
        self.system = system
        self.members: list[subprocess.Popen] = []
        ports = free_ports(2 * SIZE)
        self.raft_ports, self.redis_ports = ports[:SIZE], ports[SIZE:]

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            # The system's temporary directory may be in memory, where a sync costs nothing.
            self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="data-", dir=BUILD)))
            stack.callback(self.kill_all)
            for index in range(SIZE):
                self.members.append(self.start(index))
            self.cleanup = stack.pop_all()
        return self

    def __exit__(self, *_) -> None:
        self.cleanup.close()

    def command(self, index: int, folder: Path) -> list:
        return [*MEMBER_COMMANDS[self.system], folder, str(index + 1), *(f"{HOST}:{port}" for port in self.raft_ports)]

    def start(self, index: int) -> subprocess.Popen:
        folder = self.folder / str(index)
        folder.mkdir(exist_ok=True)
        return subprocess.Popen(self.command(index, folder), stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def kill(self, index: int) -> None:
        with self.members[index] as member:
            member.kill()

    def kill_all(self) -> None:
        for index in range(len(self.members)):
            self.kill(index)

    def send(self, index: int, verb: str, count: int = 0, seconds: float = 0) -> None:
        with contextlib.suppress(BrokenPipeError):  # `receive` reports a member that has exited
            self.members[index].stdin.write(f"{verb} {count} {seconds}\n".encode())

    def receive(self, index: int) -> list[float]:
        output = self.members[index].stdout
        is_readable, _, _ = select.select([output], [], [], TIMEOUT_S)
        if not is_readable or not (line := output.readline()):
            raise ClusterFailed(f"member {index + 1} of {self.system} exited, or did not answer in {TIMEOUT_S} s")
        return [float(number) for number in line.split()]

    def ask(self, index: int, verb: str, count: int = 0, seconds: float = 0) -> list[float]:
        self.send(index, verb, count, seconds)
        return self.receive(index)

    def wait_for(self, what: str, find):
        """Poll `find` until its result is true, and return that result."""
        deadline = time.monotonic() + TIMEOUT_S
        while not (found := find()):
            if time.monotonic() > deadline:
                raise ClusterFailed(f"waited {TIMEOUT_S} s for {what} of {self.system}")
            time.sleep(0.05)
        return found

    def leader(self) -> int:
        return self.wait_for("a leader", lambda: [index for index in range(SIZE) if self.ask(index, "leads")[0]])[0]

    def measure(self, verb: str, callers: int, seconds: float) -> Measurement:
        return Measurement(*self.ask(self.leader(), verb, callers, seconds))

    def snapshot_a_follower(self, keys: int) -> int:
        """Make a follower take a snapshot once it has all keys, and return its index."""
        leader = self.leader()
        follower = (leader + 1) % SIZE
        self.ask(follower, "holds", keys)
        self.send(follower, "snapshot")
        self.ask(leader, "write", 1, 0.2)  # cowsql takes a snapshot only after it has applied an entry
        self.receive(follower)
        if self.system == COWSQL:  # cowsql writes snapshots in the background
            self.wait_for("the snapshot", lambda: list(self.folder.glob(f"{follower}/snapshot-*[0-9]")))
        return follower

    def restart(self, index: int, keys: int) -> float:
        """Kill and restart a member, and return the seconds it takes to recover all keys."""
        self.kill(index)
        began = time.monotonic()
        self.members[index] = self.start(index)
        self.ask(index, "holds", keys)
        return time.monotonic() - began


class ServedCluster(Cluster):
    """A three-member cluster that is benchmarked with redis-benchmark."""

    def command(self, index: int, folder: Path) -> list:
        return [*super().command(index, folder), f"{HOST}:{self.redis_ports[index]}"]

    def measure(self, verb: str, callers: int, seconds: float) -> Measurement:
        calls, port = int(seconds * callers * SETS_PER_CLIENT_SECOND), self.redis_ports[self.leader()]
        command = f"redis-benchmark -h {HOST} -p {port} -t {verb} -d 100 -r {HOT_KEYS} -c {callers} -n {calls} --csv"
        try:
            done = subprocess.run(command.split(), capture_output=True, text=True, check=True, timeout=TIMEOUT_S)
        except subprocess.SubprocessError as error:
            raise ClusterFailed(f"redis-benchmark failed against {self.system}: {error.stderr or error}") from None
        (row,) = csv.DictReader(done.stdout.strip().splitlines()[-2:])
        p50_s, p99_s = (float(row[f"{name}_latency_ms"]) / 1e3 for name in ("p50", "p99"))
        return Measurement(calls, calls / float(row["rps"]), p50_s, p99_s)


class RedisWithReplicas(ServedCluster):
    """A Redis primary and two replicas. All sync every write, but the primary does not wait for the replicas."""

    durable_copies = 1

    def command(self, index: int, folder: Path) -> list:
        command = ["redis-server", "--bind", HOST, "--port", str(self.redis_ports[index])]
        command += ["--dir", folder, "--logfile", folder / "log", "--repl-diskless-sync-delay", "0"]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        return [*command, "--replicaof", HOST, str(self.redis_ports[0])] if index else command

    def replicas_are_online(self) -> bool:
        command = ["redis-cli", "-h", HOST, "-p", str(self.redis_ports[0]), "info", "replication"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
        return done.stdout.count("state=online") == SIZE - 1

    def leader(self) -> int:
        self.wait_for("the replicas", self.replicas_are_online)
        return 0
