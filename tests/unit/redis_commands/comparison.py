"""Sends the same requests to a real redis-server and to our commands, and compares the replies byte for byte."""

import re
import socket
import time
lazy from pathlib import Path

from tests.harness.redis_server import RedisServer
from tests.harness.waiting import HANG_S

from tenure._dev.redis_driver import RedisDriver

INSTANTS = {
    b"XPENDING": re.compile(rb"(?<=\r\n:)\d+(?=\r\n:)"),  # the idle time, which precedes the delivery count
    b"XINFO": re.compile(rb"(?<=idle\r\n:)\d+|(?<=seen-time\r\n:)\d+|(?<=:)\d{13}|radix-tree-\w+\r\n:\d+"),
}


class RealServer(RedisServer):
    """A redis-server with a Unix socket client."""

    def __init__(self, folder: Path, program: str = "redis-server") -> None:
        super().__init__(folder, "--unixsocket", folder / "redis.sock", program=program)
        self.client = RawClient(folder / "redis.sock")

    def __exit__(self, *_: object) -> None:
        self.client.close()
        self.end()


class RawClient:
    """A client that returns raw reply bytes."""

    def __init__(self, path: Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        try:
            self.socket.connect(str(path))
        except OSError:
            self.socket.close()
            raise
        self.socket.settimeout(HANG_S)
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def call(self, *words: bytes) -> bytes:
        self.socket.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words))
        return self.reply()

    def reply(self) -> bytes:
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        if kind in b"$=!" and rest != b"-1":
            return line + self.file.read(int(rest) + 2)
        if kind in b"*~>" and rest != b"-1":
            return line + b"".join(self.reply() for _ in range(int(rest)))
        if kind == b"%":
            return line + b"".join(self.reply() for _ in range(2 * int(rest)))
        return line


class Comparison:
    """Runs each command on both tenure and Redis, and compares the replies."""

    def __init__(self, server: RealServer, protocol: int) -> None:
        self.theirs = server.client
        self.theirs.call(b"HELLO", b"%d" % protocol)
        for words in ((b"FLUSHALL",), (b"SCRIPT", b"FLUSH"), (b"FUNCTION", b"FLUSH")):
            self.theirs.call(*words)
        self.ours = RedisDriver()
        self.protocol = protocol
        self.history: list[tuple[bytes, ...]] = []

    def call(
        self, *words: bytes, sorted_reply: bool = False, rounded: bool = False, apart: re.Pattern[bytes] | None = None
    ) -> bytes:
        """Assert that the replies match, and return ours. `rounded` lets integers differ by one, and text matching
        `apart` is ignored."""
        self.history.append(words)
        now_ms = time.time_ns() // 1_000_000
        theirs = self.theirs.call(*words)
        as_atomic_write = len(self.history) % 3 == 0  # also cover reads on the write path
        ours = self.ours.call(*words, protocol=self.protocol, now_ms=now_ms, as_atomic_write=as_atomic_write)
        if rounded and abs(int(ours[1:]) - int(theirs[1:])) <= 1:
            return ours
        if apart:
            ours, theirs = apart.sub(b"", ours), apart.sub(b"", theirs)
        same = sorted(split(ours)) == sorted(split(theirs)) if sorted_reply else ours == theirs
        parts = (i for i, pair in enumerate(zip(ours, theirs, strict=False)) if pair[0] != pair[1])
        at = max(0, next(parts, 0) - 100)  # show from shortly before the first difference
        shown = f"  ours   {ours[at : at + 300]!r}\n  theirs {theirs[at : at + 300]!r}"
        assert same, f"{words}\n{shown}\nafter {self.history[-12:]}"
        return ours


def split(reply: bytes) -> list[bytes]:
    """Split a flat array reply. Other replies stay whole."""
    if reply[:1] not in b"*~%":
        return [reply]
    parts, rest = [reply.split(b"\r\n", 1)[0]], reply.split(b"\r\n", 1)[1]
    while rest:
        line, rest = rest.split(b"\r\n", 1)
        size = int(line[1:]) + 2 if line[:1] == b"$" and line != b"$-1" else 0
        parts.append(line + b"\r\n" + rest[:size])
        rest = rest[size:]
    return parts
