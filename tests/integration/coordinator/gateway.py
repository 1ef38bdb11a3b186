"""`Gateway`: stands between `tenure.connect` and a member, and makes that member look stopped, slow or old."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from typing import Self

from tests.faults.relay import next_command
from tests.harness.wire import encode

NEW_COMMANDS = (b"TENURE.QUEUE", b"TENURE.POLL", b"TENURE.CANCEL")


class Gateway:
    """Serves until it is closed.

    Attributes:
        commands: the names of all that it has received.
        delay_s: how long it keeps each piece of a reply.
        is_old: whether the member seems not to know tagged waits.
        is_stopped: whether it swallows everything, on all connections.
        stopped: the connections on which it does so in any case.
    """

    def __init__(self, member_address: str) -> None:
        self.commands: list[bytes] = []
        self.clients: list[socket.socket] = []
        self.stopped: set[socket.socket] = set()
        self.delay_s = 0.0
        self.is_old = self.is_stopped = False
        self._port = int(member_address.rpartition(":")[2])
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()
        self.hang_up()

    def hang_up(self) -> None:
        """End all connections."""
        for client in self.clients.copy():
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self.clients.append(self._listener.accept()[0])
                threading.Thread(target=self._serve, args=(self.clients[-1],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with (
            contextlib.suppress(OSError),
            client,
            client.makefile("rb") as commands,
            socket.create_connection(("127.0.0.1", self._port)) as member,
        ):
            replies = threading.Thread(target=self._pass_on, args=(member, client), daemon=True)
            replies.start()
            with contextlib.suppress(OSError, ValueError):
                while command := next_command(commands):
                    self.commands.append(command[0])
                    if self.is_old and command[0] in NEW_COMMANDS:
                        client.sendall(b"-ERR unknown command '%b', with args beginning with: \r\n" % command[0])
                    elif not self.is_stopped and client not in self.stopped:
                        member.sendall(encode(*command))
            member.shutdown(socket.SHUT_RDWR)
            replies.join()

    def _pass_on(self, member: socket.socket, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := member.recv(1 << 16):
                time.sleep(self.delay_s)
                if not self.is_stopped and client not in self.stopped:
                    client.sendall(data)
