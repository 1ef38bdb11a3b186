"""`ChannelServer`: forwards requests from attached processes to the PostgreSQL `Instance`.

Like the instance, it runs on the background thread. `_host/attached/local_front.pyx` describes the frames.
"""

import _socket
import array
import asyncio
import contextlib
import socket
from functools import partial

from tenure._core.reserve import must_refuse
from tenure._host.attached.local_front import CALL, FENCE, GIVE_UP
from tenure._postgresql.calls import Call
from tenure._process.background import UnpatchedSocket
from tenure._process.forks import this_process
from tenure._services.locks.acquisitions import DISMISSED_ANSWER
from tenure._shared.channels import REPLY_HEADER, REQUEST_HEADER
from tenure._shared.messages import ERROR_REPLY_CODE, encode_frame
from tenure._shared.postgresql.dismissals import Dismissals
from tenure.engine._runtime.outcome import OK, Code
from tenure.errors import Closed, OutcomeUnknown, Timeout
lazy from tenure._postgresql.instance import Instance

LEASE_REQUEST_PREFIX = b"\0"  # the first byte of a fence that requests read leases; the `Call.leases` bit mask follows
# The first byte of a Redis command that has no sequence number. Such commands are reads, as writes are always numbered.
UNNUMBERED_PREFIX = b"\1"
READ_CHUNK_BYTES = 1 << 16
TOO_MANY_FILES = b"the process that holds it has too many open files: raise its limit (ulimit -n)"


class ChannelServer:
    """Serves the connections that arrive on `channel_listener`, which the caller must keep open until `close`."""

    def __init__(self, instance: Instance, channel_listener: int) -> None:
        self._instance = instance
        self._channel_listener = UnpatchedSocket(fileno=_socket.dup(channel_listener))
        self._clients: set[Client] = set()
        self._dismissals = Dismissals(instance.forsake)
        this_process().close_in_children(self._channel_listener)
        asyncio.get_running_loop().add_reader(self._channel_listener.fileno(), self._accept_channel)

    def _accept_channel(self) -> None:
        numbers = array.array("i")
        with contextlib.suppress(OSError):
            flags = socket.MSG_DONTWAIT | socket.MSG_CMSG_CLOEXEC
            is_vital, rights, _, _ = self._channel_listener.recvmsg(1, socket.CMSG_LEN(numbers.itemsize), flags)
            for _, _, data in rights:
                numbers.frombytes(data)
        for number in numbers:
            client = Client(self._instance, number, self._clients, self._dismissals)
            if must_refuse(number, vital=is_vital == b"\1"):
                client.reply(1, Code.CLOSED, TOO_MANY_FILES)
                client.close()

    def close(self) -> None:
        """Close all connections."""
        asyncio.get_running_loop().remove_reader(self._channel_listener.fileno())
        self._channel_listener.close()
        for client in list(self._clients):
            client.close()
        self._dismissals.close()


class Client:
    """Serves one channel from an attached process."""

    def __init__(self, instance: Instance, number: int, clients: set[Client], dismissals: Dismissals) -> None:
        self._instance, self._number, self._clients = instance, number, clients
        self._dismissals = dismissals
        self._socket = UnpatchedSocket(fileno=number)
        self._input, self._output = bytearray(), bytearray()
        self._calls: dict[int, Call] = {}  # keyed by tag
        self._loop = asyncio.get_running_loop()
        clients.add(self)
        this_process().close_in_children(self._socket)
        self._loop.add_reader(number, self._receive)

    def close(self) -> None:
        """Close the channel and abandon its pending requests. Idempotent."""
        if self in self._clients:
            self._clients.remove(self)
            self._loop.remove_reader(self._number)
            self._loop.remove_writer(self._number)
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)  # a forked child may have a copy
            self._socket.close()
            for call in list(self._calls.values()):
                self._instance.forsake(call)

    def _receive(self) -> None:
        try:
            data = self._socket.recv(READ_CHUNK_BYTES, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        self._input += data
        while len(self._input) >= REQUEST_HEADER.size:
            size, kind, tag = REQUEST_HEADER.unpack_from(self._input)
            if len(self._input) < (end := REQUEST_HEADER.size + size):
                break
            request = bytes(self._input[REQUEST_HEADER.size : end])
            del self._input[:end]
            self._take(kind, tag, request)
        if not data:
            self.close()

    def _take(self, kind: int, tag: int, request: bytes) -> None:
        wake = partial(self._answer, tag)
        if kind == GIVE_UP:
            if (given_up := self._calls.get(tag)) is not None:
                self._instance.forsake(given_up)
        elif kind not in {CALL, FENCE} or tag in self._calls:
            self.close()
        else:
            if kind == FENCE or request[:1] in {b"", LEASE_REQUEST_PREFIX}:
                call = Call(b"", wake, is_read=True, leases=int.from_bytes(request[1:9]))
            else:
                call = Call(request, wake, is_read=request.startswith(UNNUMBERED_PREFIX))
            self._calls[tag] = call
            self._dismissals.begin(call)
            self._instance.add(call)

    def _answer(self, tag: int) -> None:
        call = self._calls.pop(tag)
        was_dismissed = self._dismissals.end(call)
        if isinstance(outcome := call.outcome, bytes):
            self.reply(tag, OK, outcome)
        elif isinstance(outcome, OutcomeUnknown):
            self.reply(tag, Code.UNKNOWN)
        elif isinstance(outcome, Closed):
            self.reply(tag, Code.CLOSED)
        elif isinstance(outcome, Timeout) and was_dismissed:
            self.reply(tag, OK, DISMISSED_ANSWER)
        elif isinstance(outcome, Timeout) and call.is_abandoned:
            self.reply(tag, Code.GIVEN_UP)
        else:
            self.reply(tag, ERROR_REPLY_CODE, encode_frame(outcome))

    def reply(self, tag: int, code: int, answer: bytes = b"") -> None:
        """Send a reply, buffering it if the socket is full."""
        if self in self._clients:
            was_idle = not self._output
            self._output += REPLY_HEADER.pack(len(answer), code, tag, self._instance.index, 0) + answer
            if was_idle and not self._send():
                self._loop.add_writer(self._number, self._send_rest)

    def _send(self) -> bool:
        """Send buffered output, and return whether the buffer is now empty. `_receive` handles disconnects."""
        try:
            del self._output[: self._socket.send(self._output, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)]
        except BlockingIOError:
            return False
        except OSError:
            self._output.clear()
        return not self._output

    def _send_rest(self) -> None:
        if self._send():
            self._loop.remove_writer(self._number)
