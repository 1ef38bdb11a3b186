"""Starts a three-member cluster using the `etcd` on the PATH, and reads its metrics."""

import http.client
import re
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
lazy from collections.abc import Iterator
lazy from pathlib import Path

from tenure.engine._network.ports import reserved_ports

START_TIMEOUT_S = 30.0
REPLY_TIMEOUT_S = 10.0
# With etcd's default of 1000 ms, a slow disk sync can trigger an election, which makes pending calls fail.
ELECTION_TIMEOUT_MS = 3000
KEYS_API_REMOVED_IN = (3, 6)


@dataclass(frozen=True, slots=True)
class Members:
    """A running etcd cluster. `port` is the leader's client port."""

    port: int
    processes: tuple[int, ...]
    version: str
    has_keys_api: bool


def installed_version() -> str:
    """Return the version of the first `etcd` on the PATH, such as "3.4.23"."""
    done = subprocess.run(["etcd", "--version"], capture_output=True, text=True, timeout=START_TIMEOUT_S, check=False)
    match = re.search(r"etcd Version: (\d+\.\d+\S*)", done.stdout)
    if match is None:
        raise RuntimeError(f"`etcd --version` did not print a version: {done.stderr.strip() or done.stdout.strip()}")
    return match[1]


def supports_keys_api(version: str) -> bool:
    """Whether this version still has the v2 keys API. Later versions reject `--enable-v2`."""
    return tuple(map(int, re.findall(r"\d+", version)[:2])) < KEYS_API_REMOVED_IN


def sum_metrics(port: int, prefix: str) -> float:
    """Sum the metrics that start with `prefix` on the member at `port`."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=REPLY_TIMEOUT_S)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith(prefix))


def is_leader(port: int) -> bool:
    """Whether a member answers at `port` and is the leader."""
    try:
        return sum_metrics(port, "etcd_server_is_leader ") == 1
    except OSError, http.client.HTTPException:
        return False


@contextmanager
def running_cluster(directory: Path) -> Iterator[Members]:
    """Run an etcd cluster that keeps its data in `directory`.

    Raises:
        RuntimeError: a member exited, or no leader was elected.
    """
    version = installed_version()
    has_keys_api = supports_keys_api(version)
    logs: dict[subprocess.Popen[bytes], Path] = {}
    with reserved_ports(6) as ports, ExitStack() as stack:
        clients, peers = ports[:3], ports[3:]
        cluster = ",".join(f"m{i}=http://127.0.0.1:{port}" for i, port in enumerate(peers))
        for i in range(3):
            command = [
                "etcd", "--name", f"m{i}", "--data-dir", str(directory / f"etcd-{i}"),
                "--listen-peer-urls", f"http://127.0.0.1:{peers[i]}",
                "--initial-advertise-peer-urls", f"http://127.0.0.1:{peers[i]}",
                "--listen-client-urls", f"http://127.0.0.1:{clients[i]}",
                "--advertise-client-urls", f"http://127.0.0.1:{clients[i]}",
                "--initial-cluster", cluster, "--initial-cluster-state", "new",
                "--election-timeout", str(ELECTION_TIMEOUT_MS),
                *(["--enable-v2"] if has_keys_api else []),
            ]  # fmt: skip
            log = directory / f"etcd-{i}.log"
            with log.open("wb") as output:
                process = subprocess.Popen(command, stdout=output, stderr=output)
            stack.callback(kill_member, process)
            logs[process] = log
        yield Members(await_leader(clients, logs), tuple(process.pid for process in logs), version, has_keys_api)


def await_leader(ports: list[int], logs: dict[subprocess.Popen[bytes], Path]) -> int:
    """Wait for a leader, and return its client port."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while (leader := next(filter(is_leader, ports), None)) is None:
        for process, log in logs.items():
            if process.poll() is not None:
                log_tail = log.read_text(errors="replace").strip()[-300:]
                raise RuntimeError(f"an etcd member exited with status {process.returncode}: {log_tail}")
        if time.monotonic() > deadline:
            raise RuntimeError(f"etcd did not elect a leader within {START_TIMEOUT_S:g} s")
        time.sleep(0.05)
    return leader


def kill_member(process: subprocess.Popen[bytes]) -> None:
    """Kill a member. It needs no clean shutdown, since its data is discarded."""
    process.kill()
    process.wait()
