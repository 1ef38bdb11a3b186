"""Runs the skeleton, a baseline without Raft, as three processes: a leader and two followers."""

import os
import socket
from functools import partial
from pathlib import Path
from typing import Any
lazy from array import array

from tenure._bench.processes import Remote, close_all
from tenure._bench.skeleton import READ, WRITE, SkeletonHost
from tenure._bench.timing import time_each_call_ns

READ_BYTES = 128  # roughly the size of a real heartbeat or its reply
HEADER_BYTES = 128  # roughly the overhead per command in an append message or log record
LOG_BYTES = 16 << 20


def create_zeroed_log(path: Path, size: int) -> int:
    """Create a file filled with zeros, so that later overwrites need no metadata sync."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    zeros = bytes(1 << 20)
    for _ in range(size // len(zeros)):
        os.write(descriptor, zeros)
    os.fsync(descriptor)
    return descriptor


class BareMember:
    """One member of a `BareCluster`, running in its own process."""

    def __init__(self, directory: str, payload_bytes: int) -> None:
        self.write_bytes = HEADER_BYTES + payload_bytes
        self.log_fd = create_zeroed_log(Path(directory) / "log", LOG_BYTES)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(10)
        self.sockets: list[socket.socket] = []
        self.host: SkeletonHost | None = None

    def port(self) -> int:
        """Return the listening port."""
        return int(self.listener.getsockname()[1])

    def dial(self, ports: list[int]) -> None:
        """Connect to the peers in order."""
        self.sockets = [socket.create_connection(("127.0.0.1", port), timeout=10) for port in ports]

    def start(self, peers: int) -> None:
        """Accept the peers' connections and start the event loop. Peers must connect in the order passed to `dial`."""
        accepted = [self.listener.accept()[0] for _ in range(peers)]
        for sock in [*self.sockets, *accepted]:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        pairs = list(zip((s.fileno() for s in self.sockets), (s.fileno() for s in accepted), strict=True))
        self.sockets += accepted
        self.host = SkeletonHost(pairs, self.log_fd, LOG_BYTES, READ_BYTES, self.write_bytes)
        self.host.start()

    def measure(self, kind: int, count: int) -> array[int]:
        """Time each of `count` calls, in nanoseconds."""
        assert self.host is not None
        return self.host.measure(kind, count)

    def measure_python(self, kind: int, count: int) -> array[int]:
        """Like `measure`, but make the calls from Python."""
        assert self.host is not None
        return time_each_call_ns(partial(self.host.call, kind), count)

    def close(self) -> None:
        """Stop the event loop, and close the sockets and the log."""
        if self.host is not None:
            self.host.close()
        for sock in [*self.sockets, self.listener]:
            sock.close()
        os.close(self.log_fd)


class BareCluster:
    """Three processes that only exchange messages and sync their logs."""

    def __init__(self, directory: Path, payload_bytes: int) -> None:
        self.members: list[Remote] = []
        try:
            for name in ("bare-leader", "bare-1", "bare-2"):
                (directory / name).mkdir()
                self.members.append(Remote(name, BareMember, str(directory / name), payload_bytes))
            leader, *followers = self.members
            ports = [int(member.call("port")) for member in self.members]
            # The followers connect one at a time, so that the leader's incoming and outgoing sockets pair up.
            leader.call("dial", ports[1:])
            for follower in followers:
                follower.call("dial", ports[:1])
                follower.call("start", 1)
            leader.call("start", len(followers))
        except BaseException:
            self.close()
            raise

    @property
    def processes(self) -> list[int]:
        """The members' process ids, starting with the leader's."""
        return [member.pid for member in self.members]

    def reads(self, count: int) -> Any:
        """Time `count` quorum reads called from Python, in nanoseconds."""
        return self.members[0].call("measure_python", READ, count)

    def writes(self, count: int) -> Any:
        """Time `count` durable writes called from Python, in nanoseconds."""
        return self.members[0].call("measure_python", WRITE, count)

    def compiled_reads(self, count: int) -> Any:
        """Like `reads`, but make the calls from compiled code."""
        return self.members[0].call("measure", READ, count)

    def compiled_writes(self, count: int) -> Any:
        """Like `writes`, but make the calls from compiled code."""
        return self.members[0].call("measure", WRITE, count)

    def close(self) -> None:
        """Stop the processes."""
        close_all(self.members)
