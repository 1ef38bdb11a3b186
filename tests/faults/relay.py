"""A relay between `tenure.connect` and a member that keeps chosen requests back, as a load balancer may.

It hangs up on the sender of such a request, which then sends it again. The test delivers the first copy when it likes.
"""

from __future__ import annotations

import contextlib
import queue
import socket
import threading
from typing import TYPE_CHECKING, BinaryIO, Self

from tests.harness.wire import Wire, encode

if TYPE_CHECKING:
    from collections.abc import Callable

WRITES = (b"TENURE.CALL", b"TENURE.TAKE", b"TENURE.QUEUE")


def next_command(stream: BinaryIO) -> list[bytes]:
    """The arguments of the next command; none at the end of the connection."""
    count = int(stream.readline()[1:] or 0)
    return [stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(count)]


class Relay:
    """Serves until it is closed.

    Attributes:
        address: where clients reach it.
        keeps: is asked for each write whether it is kept back.
        copies: is asked for each write that is kept back whether the member gets it now, too. Its answer is lost.
        kept: the commands that were kept back.
    """

    def __init__(self, member_port: int) -> None:
        self.member_port = member_port
        self.keeps: Callable[[], bool] = lambda: False
        self.copies: Callable[[], bool] = lambda: False
        self.kept: queue.Queue[list[bytes]] = queue.Queue()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()

    def keep_next(self, count: int = 1) -> None:
        """Keep the next `count` writes back."""
        answers = iter([True] * count)
        self.keeps = lambda: next(answers, False)

    def deliver(self, command: list[bytes]) -> object:
        """Give the member a command that was kept back, and return its reply."""
        if command[0] == b"TENURE.QUEUE":  # the leader gets the same
            command = [b"TENURE.TAKE", command[2]]
        with Wire(self.member_port) as wire:
            return wire.call(*command)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with (
            contextlib.suppress(OSError),
            client,
            client.makefile("rb") as commands,
            socket.create_connection(("127.0.0.1", self.member_port)) as member,
        ):
            replies = threading.Thread(target=pass_on, args=(member, client), daemon=True)
            replies.start()
            with contextlib.suppress(OSError):
                while command := next_command(commands):
                    if command[0] in WRITES and self.keeps():
                        self.kept.put(command)
                        if self.copies():
                            with contextlib.suppress(EOFError):
                                self.deliver(command)
                        break
                    member.sendall(encode(*command))
                member.shutdown(socket.SHUT_RDWR)
            replies.join()


def pass_on(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
