"""Decodes the requests that `_api/codec_python.py` encodes."""

from tenure._wire.varints import decode_varint

OK = "OK"


class CommandError(Exception):
    """A command was rejected without changing anything. The message is sent as the error reply."""


class Reader:
    """Reads the fields of a request in order."""

    def __init__(self, request: bytes) -> None:
        self.size = len(request)
        self._request = request
        self._offset = 0

    def has_more(self) -> bool:
        """Whether any fields remain."""
        return self._offset < self.size

    def number(self) -> int:
        """Read a varint."""
        if (number := self._request[self._offset]) < 0x80:  # fast path: most varints are a single byte
            self._offset += 1
        else:
            number, self._offset = decode_varint(self._request, self._offset)
        return number

    def string(self) -> bytes:
        """Read a length-prefixed byte string."""
        size, start = decode_varint(self._request, self._offset)
        self._offset = end = start + size
        return self._request[start:end]
