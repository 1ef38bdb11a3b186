"""Messages on `member.sock`: a size, a pickle, and perhaps descriptors.

A pickle may contain only plain data, tenure's errors and the records of `tenure.engine.protocol`, so that reading a
message runs no code of the sender's choice.
"""

from __future__ import annotations

import array
import enum
import io
import pickle
import socket
from fractions import Fraction
from functools import partial
from typing import TYPE_CHECKING, Any

from tenure import errors
from tenure._shared import descriptors
from tenure._shared.descriptors import Descriptor, private
from tenure.config import refuse
from tenure.engine.protocol import Change, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = [
    "ERROR",
    "PROTOCOL",
    "check_plain",
    "framed",
    "receive",
    "receive_descriptors",
    "send",
    "send_descriptors",
    "unframed",
]

PROTOCOL = 1  # of these messages and of channels; it changes only if two versions cannot work together
SIZE_BYTES = 4
ERROR = -1  # the code of a channel's reply whose answer is a framed error
MAX_DESCRIPTORS = 8
RECORDS = (Change, Fraction, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status)
ERRORS = [one for one in vars(errors).values() if isinstance(one, type) and issubclass(one, errors.TenureError)]
KNOWN: list[Any] = [*RECORDS, *ERRORS, errors._rebuild]
ALLOWED = {(one.__module__, one.__name__): one for one in KNOWN}


class Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("builtins", "getattr"):
            return enum_member
        if (module, name) not in ALLOWED:
            raise errors.InvalidArgument(f"{module}.{name} cannot be passed between processes: use a built-in type")
        return ALLOWED[module, name]


def enum_member(kind: object, name: str) -> object:
    """Early releases of Python 3.11 pickle a member of an enum as `getattr(kind, name)`. Only that use is allowed."""
    if not isinstance(kind, enum.EnumType) or name not in kind.__members__:
        raise errors.InvalidArgument("builtins.getattr cannot be passed between processes: use a built-in type")
    return kind.__members__[name]


def send_descriptors(connection: socket.socket, data: bytes, numbers: Sequence[int], flags: int = 0) -> int:
    """Send bytes together with copies of descriptors. Returns how many bytes were sent."""
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", numbers))] if numbers else []
    return connection.sendmsg([data], rights, socket.MSG_NOSIGNAL | flags)


def framed(message: object) -> bytes:
    """Return the bytes of a message."""
    body = pickle.dumps(message, 5)
    return len(body).to_bytes(SIZE_BYTES, "little") + body


def unframed(data: bytes) -> Any:
    """The reverse of `framed`."""
    return Unpickler(io.BytesIO(data[SIZE_BYTES:])).load()


def check_plain(name: str, value: object) -> None:
    """Refuse an argument that another process could not read."""
    try:
        Unpickler(io.BytesIO(pickle.dumps(value, 5))).load()
    except (errors.InvalidArgument, pickle.PicklingError, TypeError, AttributeError):
        raise refuse(name, f"a {type(value).__name__} cannot be passed between processes: use built-in types") from None


def send(connection: socket.socket, message: object, numbers: Sequence[int] = (), *, flags: int = 0) -> None:
    """Send a message, and copies of descriptors. Below 32 KiB it leaves in one piece, so any thread may send."""
    data = framed(message)
    if (sent := send_descriptors(connection, data, numbers, flags)) < len(data):
        connection.sendall(data[sent:], socket.MSG_NOSIGNAL)


def receive_descriptors(connection: socket.socket) -> tuple[bytes, list[Descriptor]]:
    """Wait for a few bytes and the descriptors that come with them."""
    numbers = array.array("i")
    connection.recv(1, socket.MSG_PEEK)  # waits here, where it does not delay forks
    with descriptors.opening.get():
        capacity = socket.CMSG_SPACE(MAX_DESCRIPTORS * numbers.itemsize)
        first, rights, flags, _ = connection.recvmsg(SIZE_BYTES, capacity, socket.MSG_CMSG_CLOEXEC)
        for _, _, data in rights:
            numbers.frombytes(data)
        received = [private(partial(Descriptor, number)) for number in numbers]
    if flags & socket.MSG_CTRUNC:
        raise OSError("this process has too many open files")
    return first, received


def receive(connection: socket.socket) -> tuple[Any, list[Descriptor]]:
    """Wait for a message and its descriptors. Raises `OSError` at the end of the connection."""
    size, received = receive_descriptors(connection)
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
