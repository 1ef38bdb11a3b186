"""`Connection`: one socket to a member, in the protocol of Redis."""

from __future__ import annotations

import codecs
import math
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tenure._api.codec import ReplyError
from tenure._process.clock import now_s
from tenure._process.forks import this_process
from tenure._process.signals import is_from_signal_handler

if TYPE_CHECKING:
    import ssl
    from collections.abc import Sequence

__all__ = ["Connection"]

DIAL_S = 2.0
GREET_S = 5.0  # after this, a member that accepts connections but never answers is skipped
# How often a wait wakes up. Socket timeouts ignore a suspend, and a signal need not interrupt the system call.
POLL_S = 1.0
# A dead machine sends nothing, and a lock wait may have no timeout. Keepalives notice it within 30 s.
KEEPALIVE = [
    (getattr(socket, name), value)
    for name, value in {"TCP_KEEPIDLE": 15, "TCP_KEEPALIVE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}.items()
    if hasattr(socket, name)
]
MAX_LINE = 1 << 16
SENT_AT_ONCE = 1 << 13  # bytes that the kernel accepts without blocking

# `socket` would import this codec during the first call. A child that is forked meanwhile inherits the import's lock
# without the thread that holds it, and hangs.
codecs.lookup("idna")


class Connection:
    """One socket, in the protocol of Redis. One thread at a time, except for `end`."""

    def __init__(
        self, address: tuple[str, int], password: str | None, tls: ssl.SSLContext | None, timeout_s: float
    ) -> None:
        self.address = address
        self._room = memoryview(bytearray(MAX_LINE))
        self._received = b""
        self._at = 0  # everything before it was read
        self._deadline = math.inf
        self._process = this_process()
        self._socket = socket.create_connection(address, min(timeout_s, DIAL_S))
        try:
            self._process.close_in_children(self._socket)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in KEEPALIVE:
                self._socket.setsockopt(socket.IPPROTO_TCP, option, value)
            if tls is not None:
                self._socket = tls.wrap_socket(self._socket, server_hostname=address[0], do_handshake_on_connect=False)
                self._process.close_in_children(self._socket)
                self._socket.do_handshake()
            greeting = [b"HELLO", b"3"] + ([] if password is None else [b"AUTH", b"default", password.encode()])
            self._greet(greeting, min(timeout_s, GREET_S))
        except BaseException:
            self.close()
            raise

    def _greet(self, greeting: Sequence[bytes], timeout_s: float) -> None:
        try:
            self.ask(greeting, timeout_s)
        except (ConnectionError, ValueError) as error:  # ValueError: a reply in another protocol
            if is_from_signal_handler(error):
                raise
            raise ConnectionError(
                "the server closed the connection or spoke another protocol: check that the member runs, that this is "
                "its `redis` address, and whether it needs TLS"
            ) from error

    def ask(self, arguments: Sequence[bytes], timeout_s: float | None) -> Any:
        """Send a command and return its reply. After an OSError, the outcome is unknown and the connection unusable."""
        if not self._process.here[0]:  # a signal handler has forked during the call
            raise ConnectionError("the connection belongs to the parent process")
        request = b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in arguments)
        self._deadline = math.inf if timeout_s is None else now_s() + timeout_s
        if len(request) > SENT_AT_ONCE:
            self._socket.settimeout(timeout_s)
            self._socket.sendall(request)
            request = b""
        self._socket.settimeout(POLL_S if timeout_s is None else min(timeout_s, POLL_S))
        if request:
            self._socket.sendall(request)
        return self._reply()

    def _reply(self) -> Any:
        line = self._line()
        kind, text = line[:1], line[1:]
        if kind == b"-":
            raise ReplyError(text.decode("utf-8", "replace"))
        if kind == b"+":
            return text
        if kind == b"_":
            return None
        number = int(text)
        if kind == b":":
            return number
        if kind == b"$":
            return None if number < 0 else self._bytes(number)
        if kind == b"=":  # text, after its format: "txt:"
            return self._bytes(number)[4:]
        if kind == b"*":
            return [self._reply() for _ in range(number)]
        if kind == b"%":
            return [(self._reply(), self._reply()) for _ in range(number)]
        raise ConnectionError("the member's reply is malformed")

    def _line(self) -> bytes:
        while (end := self._received.find(b"\r\n", self._at)) < 0:
            if len(self._received) - self._at > MAX_LINE:
                raise ConnectionError("the member's reply is malformed")
            size = self._receive_into(self._room)
            self._received = self._received[self._at :] + self._room[:size]
            self._at = 0
        line = self._received[self._at : end]
        self._at = end + 2
        return line

    def _bytes(self, size: int) -> bytes:
        begin, end = self._at, self._at + size
        self._at = end + 2
        if self._at <= len(self._received):
            return self._received[begin:end]
        value = bytearray(size + 2)
        filled = len(self._received) - begin
        value[:filled] = self._received[begin:]
        with memoryview(value) as room:
            while filled < len(value):
                filled += self._receive_into(room[filled:])
            self._received = b""
            self._at = 0
            return bytes(room[:size])

    def _receive_into(self, room: memoryview) -> int:
        while True:
            try:
                size = self._socket.recv_into(room)
            except TimeoutError as error:
                left = self._deadline - now_s()
                if left <= 0 or is_from_signal_handler(error):
                    raise
                self._socket.settimeout(min(left, POLL_S))
                continue
            if size == 0:
                raise ConnectionError("the connection has ended")
            return size

    def end(self) -> None:
        """Shut the socket down, so that the member stops waiting. Any thread; a waiting one gets an OSError."""
        if not self._process.here[0]:  # it would end the parent's connection
            return
        with suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # also for TLS, which another thread may be using

    def close(self) -> None:
        """Close the connection, also for forked children that have copies of the socket."""
        self.end()
        self._socket.close()
