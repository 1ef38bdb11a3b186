"""Drops, changes and inserts the frames that pass one direction of a proxy."""

import collections
import threading
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable

lazy from tests.harness.proxy import Direction

from tenure._dev.raft.node import MESSAGE_TYPE_NAMES
from tenure._net import frame

MESSAGE, DATA = frame.TYPES["message"], frame.TYPES["data"]
DATA_KINDS = {1: "forward", 2: "answer", 3: "give up", 16: "snapshot", 18: "hashes", 19: "identity", 20: "reads"}
MAX_FRAME_BYTES = 64 << 20


class Frame(NamedTuple):
    """A Raft message, whose `group` is its Raft group, or a data frame, whose `group` is its kind."""

    type: int
    group: int
    payload: bytes

    @property
    def name(self) -> str:
        """The type of a message, such as "MsgApp", or the kind of a data frame, such as "snapshot"."""
        return MESSAGE_TYPE_NAMES[self.payload[0]] if self.type == MESSAGE else DATA_KINDS.get(self.group, "other")


def data_frame(name: str, payload: bytes) -> Frame:
    return Frame(DATA, next(kind for kind, known in DATA_KINDS.items() if known == name), payload)


class FrameTap:
    """A filter for unencrypted links. The frames of a handshake pass unchanged.

    Attributes:
        change: returns the frames that are forwarded in place of a frame.
        seen: the frames that have arrived, by name.
    """

    def __init__(self, direction: Direction) -> None:
        self.change: Callable[[Frame], Iterable[Frame]] = lambda one: [one]
        self.seen: dict[str, list[Frame]] = collections.defaultdict(list)
        self._inserted: collections.deque[Frame] = collections.deque()
        self._connection = threading.local()  # the proxy has a thread for each connection
        direction.change = self._filter

    def drop(self, *names: str) -> None:
        """From now on, drop exactly the frames with these names."""
        self.change = lambda one: [] if one.name in names else [one]

    def insert(self, *frames: Frame) -> None:
        """Deliver these frames after the next Raft message that passes."""
        self._inserted.extend(frames)

    @property
    def has_inserted_all(self) -> bool:
        return not self._inserted

    def _filter(self, chunk: bytes) -> bytes:
        rest, passed = getattr(self._connection, "rest", b"") + chunk, []
        while True:
            result, size, *fields = frame.parse(rest, MAX_FRAME_BYTES)
            if result != "whole":
                self._connection.rest = rest if result == "incomplete" else b""
                whole = b"".join(frame.build(*one) for one in passed)
                return whole if result == "incomplete" else whole + rest
            rest = rest[size:]
            passed += self._filter_frame(Frame(*fields))

    def _filter_frame(self, one: Frame) -> list[Frame]:
        if one.type not in (MESSAGE, DATA):
            return [one]
        self.seen[one.name].append(one)
        passed = list(self.change(one))
        while passed and one.type == MESSAGE and self._inserted:
            passed.append(self._inserted.popleft())
        return passed
