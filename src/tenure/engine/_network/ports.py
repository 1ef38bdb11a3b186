"""Chooses loopback ports for members that tenure starts itself, as in the demo and in test clusters."""

import random
import socket
from contextlib import ExitStack, contextmanager
lazy from collections.abc import Iterator

from tenure.errors import AddressUnavailable

# Below Linux's ephemeral range, so outgoing connections cannot take a stopped member's port.
PORTS = range(20_000, 32_768)
MAX_TRIES = 1000


@contextmanager
def reserved_ports(count: int) -> Iterator[list[int]]:
    """Reserve and yield free ports. No other tenure process picks them until the block exits.

    Each port is held by a socket that is bound but not listening, so it stays reserved before its server starts and
    while the server is down. A server that sets SO_REUSEADDR, as members do, can still listen on the port.

    Raises:
        AddressUnavailable: too few ports are free.
    """
    ports: list[int] = []
    # Avoid the global generator: processes with the same seed would try the same ports.
    candidates = random.Random().sample(PORTS, min(len(PORTS), MAX_TRIES))
    with ExitStack() as sockets:
        while len(ports) < count:
            if not candidates:
                raise AddressUnavailable(
                    f"too few ports from {PORTS[0]} to {PORTS[-1]} are free on 127.0.0.1: check that the loopback "
                    "interface is up, and stop programs that use these ports"
                )
            port = candidates.pop()
            bound = sockets.enter_context(socket.socket())
            try:
                bound.bind(("127.0.0.1", port))  # no SO_REUSEADDR, so that binding a reserved port fails
            except OSError:
                bound.close()
            else:
                bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                ports.append(port)
        yield ports


def free_ports(count: int) -> list[int]:
    """Return ports that are free now. Another process may take one before the caller binds it."""
    with reserved_ports(count) as ports:
        return ports
