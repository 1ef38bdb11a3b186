"""A minimal Redis client. It never sends a command again, so each write must take effect at most once."""

import contextlib
import random
import select
import socket

from tests.virtual_time.driver.calls import Disconnected
from tests.virtual_time.driver.machine import REDIS_PORT, host_of

from tenure import errors

CONNECT_TIMEOUT_S = 2
MAX_REDIRECTIONS = 60
# The store's errors with the same meaning, so that `Call` knows whether a write may have taken effect.
ERRORS = {
    b"CLUSTERDOWN": errors.Timeout,
    b"ERR the command was executed, but there is no memory": errors.OutcomeUnknown,
    b"EXECABORT": errors.Timeout,
    b"MOVED": errors.NotLeader,
    b"OOM not enough memory": errors.Overloaded,  # no run fills the store, so any other OOM is unexpected
    b"TRYAGAIN": errors.Timeout,
    b"UNKNOWN": errors.OutcomeUnknown,
}


def encode(command: list[bytes]) -> bytes:
    arguments = [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in command]
    return b"*%d\r\n" % len(command) + b"".join(arguments)


class RedisConnection:
    """Connects to a random member when it first sends, and again after a failure."""

    def __init__(self, cluster, choices: random.Random, port: int = REDIS_PORT) -> None:
        self._port = port
        self._cluster = cluster
        self._random = choices
        self._socket = None
        self._input = b""

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self._input = b""

    def send(self, commands: list[list[bytes]], timeout_s: float) -> None:
        if self._socket is None:
            member = self._random.choice(self._cluster.members)
            try:
                self._socket = socket.create_connection((host_of(member.number), self._port), CONNECT_TIMEOUT_S)
            except OSError as error:
                raise errors.Timeout(f"no connection: {error}") from None
        self._socket.settimeout(timeout_s)
        with self._closing_on_failure():
            self._socket.sendall(b"".join(map(encode, commands)))

    def reply(self):
        if self._socket is None:
            raise Disconnected
        with self._closing_on_failure():
            return self._read_value()

    def ask_following_redirections(self, command: list[bytes], timeout_s: float):
        """With several groups, only a leader answers. This tries members until one does."""
        for _ in range(MAX_REDIRECTIONS):
            self.send([command], timeout_s)
            with contextlib.suppress(errors.NotLeader):
                return self.reply()
            self.close()
        raise errors.Timeout("every member has redirected the command")

    def has_input(self, timeout_s: float) -> bool:
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return bool(self._input or poll.poll(timeout_s * 1000))

    @contextlib.contextmanager
    def _closing_on_failure(self):
        try:
            yield
        except errors.TenureError:  # a reply; `errors.Timeout` is also an OSError
            raise
        except (OSError, EOFError) as error:
            self.close()
            raise Disconnected(repr(error)) from None

    def _read_line(self) -> bytes:
        while b"\r\n" not in self._input:
            data = self._socket.recv(65536)
            if not data:
                raise EOFError
            self._input += data
        line, self._input = self._input.split(b"\r\n", 1)
        return line

    def _read_value(self):
        line = self._read_line()
        kind, rest = line[:1], line[1:]
        if line in (b"_", b"$-1", b"*-1"):
            return None
        match kind:
            case b"-":
                error = next((error for start, error in ERRORS.items() if rest.startswith(start)), RuntimeError)
                raise error(rest.decode())
            case b"*" | b">":
                return [self._read_value() for _ in range(int(rest))]
            case b"%":
                return [self._read_value() for _ in range(2 * int(rest))]
            case b"$":
                return self._read_line()  # no workload stores a line break
            case b":":
                return int(rest)
        return rest
