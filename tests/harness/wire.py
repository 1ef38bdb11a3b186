"""A minimal RESP client that preserves reply types: `Error` for errors, `Status` for simple strings."""

import shlex
import socket

from tests.harness.waiting import HANG_S, SLOWDOWN


class Status(bytes):
    __slots__ = ()

    def __repr__(self) -> str:
        return f"+{self.decode()}"

    def __eq__(self, other: object) -> bool:
        return type(other) is Status and bytes(self) == bytes(other)

    __hash__ = bytes.__hash__


class Error(Status):
    __slots__ = ()

    def __repr__(self) -> str:
        return f"-{self.decode()}"

    def __eq__(self, other: object) -> bool:
        return type(other) is Error and bytes(self) == bytes(other)

    __hash__ = bytes.__hash__


def encode(*arguments: bytes | str | int) -> bytes:
    out = [b"*%d\r\n" % len(arguments)]
    for argument in arguments:
        text = argument if isinstance(argument, bytes) else str(argument).encode()
        out.append(b"$%d\r\n%s\r\n" % (len(text), text))
    return b"".join(out)


def parse(commands: str) -> list[list[str]]:
    return [shlex.split(command) for command in commands.split(";") if command.strip()]


class Wire:
    def __init__(self, port: int, timeout_s: float | None = None) -> None:
        """Set `timeout_s` if no reply is expected. It is scaled up for sanitizer builds."""
        self.socket = socket.create_connection(("127.0.0.1", port), timeout_s * SLOWDOWN if timeout_s else HANG_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")

    def __enter__(self) -> Wire:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def confirmed(self) -> Wire:
        """Confirm authentication now, so that the first real command does not need a leader for it."""
        assert isinstance(reply := self.call("WAIT", 0, 0), int), reply
        return self

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def call(self, *arguments: bytes | str | int) -> object:
        self.send(encode(*arguments))
        return self.reply()

    def run(self, commands: str) -> list[object]:
        """Run semicolon-separated commands one at a time, and return their replies."""
        return [self.call(*words) for words in parse(commands)]

    def pipeline(self, commands: str) -> None:
        """Send semicolon-separated commands without reading replies."""
        self.send(b"".join(encode(*words) for words in parse(commands)))

    def until(self, last: object) -> list[object]:
        """All replies and messages before `last`."""
        return list(iter(self.reply, last))

    def reply(self) -> object:
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise EOFError(line)
        mark, rest = line[:1], line[1:-2]
        if mark == b"+":
            return Status(rest)
        if mark == b"-":
            return Error(rest)
        if mark == b":":
            return int(rest)
        if mark == b"_":
            return None
        if mark in (b"$", b"="):
            size = int(rest)
            if size < 0:
                return None
            found = self.file.read(size + 2)
            if len(found) < size + 2:
                raise EOFError(found)
            return found[:-2]
        if mark in (b"*", b"~", b">"):
            return None if int(rest) < 0 else [self.reply() for _ in range(int(rest))]
        if mark == b"%":
            return {bytes(self.reply()): self.reply() for _ in range(int(rest))}  # type: ignore[call-overload]
        raise AssertionError(line)
