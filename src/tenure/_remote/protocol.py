"""The protocol of Redis, as far as tenure's own commands need it. Nothing here touches a socket."""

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
    """Return the first command of a connection."""
    return [b"HELLO", b"3"] + ([] if password is None else [b"AUTH", b"default", password.encode()])


class Push(list[Any]):
    """A message that is not the reply to the next command."""


class Replies:
    """Turns the bytes of one connection into replies. An error reply is a `ReplyError`, and a map is a flat list."""

    __slots__ = ("_missing", "_open", "_parts")

    def __init__(self) -> None:
        self._parts: list[bytes] = []  # of an incomplete line or string
        self._missing = 0  # bytes of that string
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
                else:  # a text begins with its format, "txt:"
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
        """Add an element to the innermost array. Returns the outermost once it is complete."""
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
    """Return what a line stands for. An array begins empty."""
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
