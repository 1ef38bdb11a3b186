"""Reads requests and writes replies: the reverse of `_api/codec_python.py`."""

from __future__ import annotations

import io

__all__ = ["OK", "CommandError", "Reader", "encode_reply"]

OK = "OK"


class CommandError(Exception):
    """A command is refused, and has changed nothing. The message is the error reply."""


class Reader:
    """The fields of a request, one after the other."""

    def __init__(self, request: bytes) -> None:
        self.size = len(request)
        self._stream = io.BytesIO(request)

    def has_more(self) -> bool:
        """Whether a field is left."""
        return self._stream.tell() < self.size

    def number(self) -> int:
        """Read a varint."""
        byte = self._stream.read(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.number() << 7

    def string(self) -> bytes:
        """Read a size, and that many bytes."""
        return self._stream.read(self.number())


def encode_reply(reply: object) -> bytes:
    """Encode a command's result in RESP3."""
    match reply:
        case None:
            return b"_\r\n"
        case int():
            return b":%d\r\n" % reply
        case bytes():
            return b"$%d\r\n%b\r\n" % (len(reply), reply)
        case list():
            return b"*%d\r\n" % len(reply) + b"".join(map(encode_reply, reply))
    return f"{'-' if isinstance(reply, CommandError) else '+'}{reply}\r\n".encode()
