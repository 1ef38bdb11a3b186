"""A client for `member_process.py`."""

import contextlib
import json
import socket
from typing import Any, Self

from tests.harness.waiting import HANG_S


class NoAnswerError(Exception):
    """The connection closed or the call timed out. If `sent` is true, the member may have received the request."""

    def __init__(self, why: object, *, sent: bool) -> None:
        super().__init__(str(why))
        self.sent = sent


class Connection:
    """A connection to one member. Not thread-safe. Use as a context manager.

    Its reply timeout is longer than the member's default call timeout.
    """

    def __init__(self, port: int, timeout_s: float = HANG_S) -> None:
        try:
            self.socket = socket.create_connection(("127.0.0.1", port), timeout=timeout_s)
        except OSError as error:
            raise NoAnswerError(error, sent=False) from None
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.lines = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def send(self, **request: Any) -> None:
        try:
            self.socket.sendall(json.dumps(request).encode() + b"\n")
        except OSError as error:
            raise NoAnswerError(error, sent=True) from None

    def receive(self, timeout_s: float = 2 * HANG_S) -> dict[str, Any]:
        self.socket.settimeout(timeout_s)
        try:
            line = self.lines.readline()
        except OSError as error:
            raise NoAnswerError(error, sent=True) from None
        if not line.endswith(b"\n"):
            raise NoAnswerError("the connection ended", sent=True)
        return json.loads(line)

    def ask(self, timeout_s: float = 2 * HANG_S, **request: Any) -> dict[str, Any]:
        self.send(**request)
        return self.receive(timeout_s)

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.lines.close()
        with contextlib.suppress(OSError):
            self.socket.close()
