"""Allocates ports for test servers.

A free port could be taken before its server starts, or while the server is down. To avoid that, all test processes
share one counter, over a range below both the ephemeral ports and the ports that tenure picks itself.
"""

import fcntl
import functools
import os
import socket
import tempfile
from pathlib import Path

PORTS = range(10_000, 20_000)


@functools.cache
def counter_file() -> Path:
    """Return the counter's path. It is chosen on first use, because `shell.py` may change TMPDIR after the import."""
    return Path(tempfile.gettempdir()) / f"tenure-test-ports-{os.getuid()}"


def next_port() -> int:
    descriptor = os.open(counter_file(), os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        drawn = int.from_bytes(os.pread(descriptor, 8, 0))
        os.pwrite(descriptor, (drawn + 1).to_bytes(8), 0)
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # closing is not enough if another thread has forked
    finally:
        os.close(descriptor)
    return PORTS[drawn % len(PORTS)]


def free_port() -> int:
    for _ in PORTS:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port := next_port()))
            except OSError:
                continue
            return port
    raise OSError(f"no port of {PORTS} is free")


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def consecutive_free_ports(count: int) -> list[int]:
    ports = [free_port()]
    while len(ports) < count:
        port = free_port()
        ports = [*ports, port] if port == ports[-1] + 1 else [port]
    return ports


def free_addresses(ids):
    return {id: f"127.0.0.1:{free_port()}" for id in ids}
