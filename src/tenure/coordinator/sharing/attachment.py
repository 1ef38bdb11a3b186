"""`Attachment`: what one process has of one holder. It ends with either of them. Any thread."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import select
import socket
import threading
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from tenure._core.clock import now_ns
from tenure._forks import stays_uwsgi_master
from tenure._store.attached import Incompatible, Reader
from tenure._version import __version__
from tenure.coordinator.sharing.channels import NOT_SENT, AsyncChannel, Channel
from tenure.coordinator.sharing.descriptors import hang_up, private, private_pair
from tenure.coordinator.sharing.messages import PROTOCOL, receive, send, send_descriptors
from tenure.errors import Closed, Refused, TenureError

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._store.lease_reads import ReaderCell
    from tenure.coordinator.sharing.channels import Reply
    from tenure.coordinator.sharing.descriptors import Descriptor

__all__ = ["Attachment"]

logger = logging.getLogger("tenure.sharing")

MOST_IDLE = 32  # channels that are kept for later calls


class Attachment:
    """A completed handshake, and the channels that were opened since.

    Attributes:
        welcome: what the holder said about itself and the member.
        mapped: whether this process can read the member's memory.
    """

    def __init__(self, connection: socket.socket) -> None:
        """Attach over a new connection. Raises `ConnectionError` if the holder ends meanwhile."""
        asked_ns = now_ns()
        send(connection, ("attach", (), {"protocol": PROTOCOL, "takes_records": not stays_uwsgi_master()}))
        welcome, descriptors = receive(connection)
        if isinstance(welcome, TenureError):
            raise ConnectionError(str(welcome)) if isinstance(welcome, Closed) else welcome
        if welcome["protocol"] != PROTOCOL:
            raise Refused(
                f"process {welcome['pid']} holds the member with an incompatible version of tenure: "
                "stop all processes that share the directory, and start them with one version"
            )
        self.welcome: dict[str, Any] = welcome
        self._reader = map_store(welcome, descriptors[1:], asked_ns)
        self.mapped = self._reader is not None
        self._cells: WeakSet[ReaderCell] = WeakSet()
        self._connection = connection
        self._door = private(lambda: socket.socket(fileno=os.dup(descriptors[0].fileno())))
        self._door.setblocking(False)
        self._lock = threading.RLock()
        self._sockets: WeakSet[socket.socket] = WeakSet()
        self._idle: list[Channel] = []
        self._by_loop: dict[asyncio.AbstractEventLoop, AsyncChannel] = {}

    def lend_reader(self, cell: ReaderCell) -> Reader | None:
        """Put the reader into `cell`. The end takes it out again, so that an idle process frees the holder's memory."""
        with self._lock:
            if self._reader is not None:
                self._cells.add(cell)
                cell.reader = self._reader
            return self._reader

    def follow(self) -> None:
        """Log the keeper's records until the connection ends."""
        with contextlib.suppress(OSError):
            while True:
                self._log_record()

    def has_ended(self) -> bool:
        """`follow` without waiting. Returns whether the connection has ended."""
        arrivals = select.poll()
        arrivals.register(self._connection, select.POLLIN)
        try:
            while arrivals.poll(0):
                self._log_record()
        except OSError:
            return True
        return False

    def _log_record(self) -> None:
        (name, level, text), _ = receive(self._connection)
        logging.getLogger(name).log(level, "%s", text)

    def end(self) -> None:
        """Wake all callers. The holder's forked children may keep its ends of the channels open."""
        with self._lock:
            self._reader = None
            for cell in self._cells:
                cell.reader = None
            self._door.close()
            for one in list(self._sockets):
                hang_up(one)
            self._idle.clear()
            self._by_loop.clear()

    def ask(self, kind: int, request: bytes, deadline: float, is_closed: Callable[[], bool]) -> Reply:
        """Send a request to the member once, and wait for its reply."""
        try:
            channel = self._idle.pop()
        except IndexError:
            try:
                channel = Channel(self._connect())
            except OSError as error:
                return not_sent(error)
        reply = channel.ask(kind, request, deadline, is_closed)
        if not channel.broken and len(self._idle) < MOST_IDLE:
            self._idle.append(channel)
        return reply

    async def ask_for_asyncio(self, kind: int, request: bytes, deadline: float, is_closed: Callable[[], bool]) -> Reply:
        """See `ask`."""
        loop = asyncio.get_running_loop()
        channel = self._by_loop.get(loop)
        if channel is None or channel.broken:
            with self._lock:
                self._by_loop = {other: kept for other, kept in self._by_loop.items() if not other.is_closed()}
                try:
                    channel = self._by_loop[loop] = AsyncChannel(self._connect())
                except OSError as error:
                    return not_sent(error)
        return await channel.ask(kind, request, deadline, is_closed)

    def _connect(self) -> socket.socket:
        """Open a connection to the compiled front end."""
        ours, theirs = private_pair()
        with theirs, self._lock:
            try:
                send_descriptors(self._door, b"\0", [theirs.fileno()])
            except OSError:
                ours.close()
                raise
            self._sockets.add(ours)
        return ours


def map_store(welcome: dict[str, Any], memory: list[Descriptor], asked_ns: int) -> Reader | None:
    """Return a reader of the member's memory, or log why there is none (rule A10). Closes the descriptors."""
    try:
        if welcome["version"] != __version__:
            reason = f"the member runs another build of tenure, {welcome['version']}"
        elif not memory:
            reason = welcome["not_exported"]
        else:
            return Reader(memory[0].fileno(), memory[1].fileno(), asked_ns)
    except (Incompatible, OSError) as error:
        reason = str(error)
    finally:
        for one in memory:
            one.close()
    logger.warning("reads go through a socket, not through the memory of process %d: %s", welcome["pid"], reason)
    return None


def not_sent(error: OSError) -> Reply:
    return (*NOT_SENT[:3], str(error).encode())
