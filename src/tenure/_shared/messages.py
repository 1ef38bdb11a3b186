"""Messages on `member.sock`: a size, a pickle, and optional file descriptors.

A pickle may contain only plain data, tenure's exceptions and the record types in `tenure.engine.protocol`, so that a
sender cannot make the receiver execute arbitrary code.
"""

import array
import io
import pickle
import socket
from fractions import Fraction
from functools import partial
from typing import Any
lazy from collections.abc import Sequence

from tenure import errors
from tenure._shared import descriptors
from tenure._shared.descriptors import Descriptor, private
from tenure.config import refuse
from tenure.engine.protocol import Change, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status

PROTOCOL = 1  # version of the message and channel formats; bump it only for incompatible changes
SIZE_BYTES = 4
ERROR_REPLY_CODE = -1  # channel reply code: the payload is an exception, encoded by `encode_frame`
MAX_DESCRIPTORS = 8
RECORD_TYPES = (Change, Fraction, MemberChange, MemberInfo, Membership, Notice, PeerInfo, State, Status)
ERROR_TYPES = [
    item for item in vars(errors).values() if isinstance(item, type) and issubclass(item, errors.TenureError)
]
PICKLE_ALLOWLIST: list[Any] = [*RECORD_TYPES, *ERROR_TYPES, errors._rebuild]
ALLOWED_GLOBALS = {(item.__module__, item.__name__): item for item in PICKLE_ALLOWLIST}


class Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in ALLOWED_GLOBALS:
            raise errors.InvalidArgument(f"{module}.{name} cannot be passed between processes: use a built-in type")
        return ALLOWED_GLOBALS[module, name]


def send_descriptors(connection: socket.socket, data: bytes, numbers: Sequence[int], flags: int = 0) -> int:
    """Send bytes together with copies of descriptors. Returns how many bytes were sent."""
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", numbers))] if numbers else []
    return connection.sendmsg([data], rights, socket.MSG_NOSIGNAL | flags)


def encode_frame(message: object) -> bytes:
    """Encode a message as a length-prefixed pickle."""
    body = pickle.dumps(message, 5)
    return len(body).to_bytes(SIZE_BYTES, "little") + body


def decode_frame(data: bytes) -> Any:
    """Decode a message encoded by `encode_frame`."""
    return Unpickler(io.BytesIO(data[SIZE_BYTES:])).load()


def check_sendable(name: str, value: object) -> None:
    """Raise `InvalidArgument` if `value` cannot be sent to another process."""
    try:
        Unpickler(io.BytesIO(pickle.dumps(value, 5))).load()
    except errors.InvalidArgument, pickle.PicklingError, TypeError, AttributeError:
        raise refuse(name, f"a {type(value).__name__} cannot be passed between processes: use built-in types") from None


def send(connection: socket.socket, message: object, numbers: Sequence[int] = (), *, flags: int = 0) -> None:
    """Send a message with optional descriptors. Thread-safe for messages under 32 KiB, which need only one write."""
    data = encode_frame(message)
    if (sent := send_descriptors(connection, data, numbers, flags)) < len(data):
        connection.sendall(data[sent:], socket.MSG_NOSIGNAL)


def receive_descriptors(connection: socket.socket) -> tuple[bytes, list[Descriptor]]:
    """Receive up to `SIZE_BYTES` bytes and any attached descriptors."""
    numbers = array.array("i")
    connection.recv(1, socket.MSG_PEEK)  # block outside the lock, so that forks are not delayed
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
    """Receive a message and its descriptors. Raises `OSError` if the connection is closed."""
    size, received = receive_descriptors(connection)
    size += receive_exactly(connection, SIZE_BYTES - len(size))
    return Unpickler(io.BytesIO(receive_exactly(connection, int.from_bytes(size, "little")))).load(), received


def receive_exactly(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = connection.recv(min(size - len(data), 1 << 16))
        if not part:
            raise ConnectionError("the other process has closed the connection")
        data += part
    return bytes(data)
