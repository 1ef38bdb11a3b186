"""Messages on `member.sock`: a size, a pickle, and perhaps descriptors.

A pickle may contain only plain data, tenure's errors and the records of `tenure.engine.protocol`, so that reading a
message runs no code of the sender's choice.
"""

from __future__ import annotations

import array
import io
import pickle
import socket
from fractions import Fraction
from functools import partial
from typing import TYPE_CHECKING, Any

from tenure import errors
from tenure.coordinator.sharing import descriptors
from tenure.coordinator.sharing.descriptors import Descriptor, private
from tenure.engine.protocol import Change, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = ["PROTOCOL", "receive", "send", "send_descriptors"]

PROTOCOL = 1  # of these messages and of channels; it changes only if two versions cannot work together
SIZE_BYTES = 4
MOST_DESCRIPTORS = 8
RECORDS = (Change, Fraction, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status)
ERRORS = [one for one in vars(errors).values() if isinstance(one, type) and issubclass(one, errors.TenureError)]
KNOWN: list[Any] = [*RECORDS, *ERRORS, errors._rebuild]
ALLOWED = {(one.__module__, one.__name__): one for one in KNOWN}


class Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in ALLOWED:
            raise errors.InvalidArgument(f"{module}.{name} cannot be passed between processes: use a built-in type")
        return ALLOWED[module, name]


def send_descriptors(connection: socket.socket, data: bytes, numbers: Sequence[int]) -> None:
    """Send a few bytes together with copies of descriptors."""
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", numbers))] if numbers else []
    connection.sendmsg([data], rights, socket.MSG_NOSIGNAL)


def send(connection: socket.socket, message: object, numbers: Sequence[int] = ()) -> None:
    """Send a message, and copies of descriptors."""
    body = pickle.dumps(message, 5)
    send_descriptors(connection, len(body).to_bytes(SIZE_BYTES, "little"), numbers)
    connection.sendall(body, socket.MSG_NOSIGNAL)


def receive(connection: socket.socket) -> tuple[Any, list[Descriptor]]:
    """Wait for a message and its descriptors. Raises `OSError` at the end of the connection."""
    numbers = array.array("i")
    connection.recv(1, socket.MSG_PEEK)  # waits here, where it does not delay forks
    with descriptors.opening.get():
        room = socket.CMSG_SPACE(MOST_DESCRIPTORS * numbers.itemsize)
        size, rights, flags, _ = connection.recvmsg(SIZE_BYTES, room, socket.MSG_CMSG_CLOEXEC)
        for _, _, data in rights:
            numbers.frombytes(data)
        received = [private(partial(Descriptor, number)) for number in numbers]
    if flags & socket.MSG_CTRUNC:
        raise OSError("this process has too many open files")
    size += exactly(connection, SIZE_BYTES - len(size))
    return Unpickler(io.BytesIO(exactly(connection, int.from_bytes(size, "little")))).load(), received


def exactly(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = connection.recv(min(size - len(data), 1 << 16))
        if not part:
            raise ConnectionError("the other process has closed the connection")
        data += part
    return bytes(data)
