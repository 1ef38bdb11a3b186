"""One address behind which any living member answers, as behind a load balancer.

A connection goes to the next member that takes it, and ends with it.
"""

from __future__ import annotations

import contextlib
import itertools
import socket
import threading
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from collections.abc import Iterable


class Address:
    def __init__(self, targets: Iterable[str]) -> None:
        self.targets = [(host, int(port)) for host, _, port in (target.rpartition(":") for target in targets)]
        self.turn = itertools.count()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=100)
        self.name = "{}:{}".format(*self.listener.getsockname())

    def __enter__(self) -> Self:
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        with contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                threading.Thread(target=self.serve, args=(near,), daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        first = next(self.turn)
        with near:
            for i in range(len(self.targets)):
                with contextlib.suppress(OSError):
                    carry(near, socket.create_connection(self.targets[(first + i) % len(self.targets)]))
                    return


def carry(near: socket.socket, far: socket.socket) -> None:
    """Forward both ways until one side closes."""
    with far:
        for one in (near, far):
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        back = threading.Thread(target=pump, args=(far, near), daemon=True)
        back.start()
        pump(near, far)
        back.join()


def pump(source: socket.socket, sink: socket.socket) -> None:
    """Copy bytes until one side closes, then close both."""
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    for one in (source, sink):
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)
