"""Reads requests: the reverse of `_api/codec_python.py`."""

from __future__ import annotations

from tenure._wire.varints import decode_varint

__all__ = ["OK", "CommandError", "Reader"]

OK = "OK"


class CommandError(Exception):
    """A command is refused, and has changed nothing. The message is the error reply."""


class Reader:
    """The fields of a request, one after the other."""

    def __init__(self, request: bytes) -> None:
        self.size = len(request)
        self._request = request
        self._offset = 0

    def has_more(self) -> bool:
        """Whether a field is left."""
        return self._offset < self.size

    def number(self) -> int:
        """Read a varint."""
        if (number := self._request[self._offset]) < 0x80:  # most varints have one byte, and need no call
            self._offset += 1
        else:
            number, self._offset = decode_varint(self._request, self._offset)
        return number

    def string(self) -> bytes:
        """Read a size, and that many bytes."""
        size, start = decode_varint(self._request, self._offset)
        self._offset = end = start + size
        return self._request[start:end]
