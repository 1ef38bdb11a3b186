"""Parses replies in the Redis protocol (RESP3), as far as `tenure.connect` needs it. No I/O."""

from __future__ import annotations

from typing import Any

from tenure._api.codec import ReplyError

__all__ = ["NO_MEMBER_THERE", "Push", "Replies", "greeting"]

MAX_LINE = 1 << 16
MALFORMED = "the member's reply is malformed"
NO_MEMBER_THERE = (
    "the server closed the connection or spoke another protocol: check that the member runs, that this is "
    "its `redis` address, and whether it needs TLS"
)
BULK, TEXT, INTEGER, NULL, SIMPLE, ERROR, ARRAY, MAP, PUSH = b"$=:_+-*%>"


def greeting(password: str | None) -> list[bytes]:
    """Return the HELLO command that opens a connection: it selects RESP3 and authenticates."""
    return [b"HELLO", b"3"] + ([] if password is None else [b"AUTH", b"default", password.encode()])


class Push(list[Any]):
    """A RESP3 push message: the server sends it outside the order of commands and replies."""


class Replies:
    """An incremental parser for one connection. An error reply becomes a `ReplyError`, and a map a flat list."""

    __slots__ = ("_missing", "_open", "_parts")

    def __init__(self) -> None:
        self._parts: list[bytes] = []  # the received chunks of an incomplete line or string
        self._missing = 0  # the bytes that an incomplete string still lacks
        self._open: list[tuple[list[Any], int]] = []  # incomplete arrays and their sizes, the innermost last

    def feed(self, data: bytes) -> list[Any]:
        """Return the replies that these bytes complete. Raises `ValueError` for another protocol."""
        if parts := self._parts:
            parts.append(data)
            self._missing -= len(data)
            if self._missing > 0:
                return []
            data, self._missing = b"".join(parts), 0
            parts.clear()
        replies, at, total = [], 0, len(data)
        value: Any
        while at < total:
            if (end := data.find(b"\r\n", at)) < 0:
                if total - at > MAX_LINE:
                    raise ValueError(MALFORMED)
                break
            kind, line, following = data[at], data[at + 1 : end], end + 2
            if kind in (BULK, TEXT):
                stop = following + int(line)
                if stop + 2 > total:
                    self._missing = stop + 2 - total
                    break
                if stop < following:
                    value, at = None, following
                else:  # a verbatim string begins with its format, "txt:"
                    value, at = data[following if kind == BULK else following + 4 : stop], stop + 2
            else:
                value, at = scalar(kind, line), following
                if kind in (ARRAY, MAP, PUSH) and (size := int(line) * (2 if kind == MAP else 1)) > 0:
                    self._open.append((value, size))
                    continue
            if not self._open or (value := self._add(value)) is not None:
                replies.append(value)
        if at < total:
            parts.append(data[at:])
        return replies

    def _add(self, value: Any) -> list[Any] | None:
        """Add an element to the innermost incomplete array. Returns the outermost array if that is now complete."""
        while True:
            elements, size = self._open[-1]
            elements.append(value)
            if len(elements) < size:
                return None
            self._open.pop()
            if not self._open:
                return elements
            value = elements


def scalar(kind: int, line: bytes) -> Any:
    """Return the value of a one-line reply of type `kind`. The header of an array, map or push gives an empty list."""
    if kind == INTEGER:
        return int(line)
    if kind == NULL:
        return None
    if kind == SIMPLE:
        return line
    if kind == ERROR:
        return ReplyError(line.decode("utf-8", "replace"))
    if kind in (ARRAY, MAP):
        return []
    if kind == PUSH:
        return Push()
    raise ValueError(MALFORMED)
