"""Watches the Raft messages on one direction of a proxy, and holds back those of chosen types."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from tenure._dev.raft.node import MESSAGE_TYPE_NAMES
from tenure._net import frame

if TYPE_CHECKING:
    from tests.harness.proxy import Direction

TYPE_AND_ROUND = struct.Struct("<B63xQ")  # at the same offsets in every version of the protocol


class MessageTap:
    """A message filter for unencrypted, low-traffic links, where each chunk contains whole frames.

    Attributes:
        holds: the types of messages to hold back, such as "MsgHeartbeat".
        held: the frames of the messages that are being held back.
        round: the ReadIndex round of the latest heartbeat.
    """

    def __init__(self, direction: Direction) -> None:
        self.holds: set[str] = set()
        self.held: list[bytes] = []
        self.round = 0
        self._released: list[bytes] = []
        direction.change = self._filter

    def release(self) -> None:
        """Deliver the held messages after the next message that passes."""
        while self.held:
            self._released.append(self.held.pop(0))

    def _filter(self, chunk: bytes) -> bytes:
        passed = b""
        while True:
            _, size, kind, _, payload = frame.parse(chunk, 1 << 20)
            if payload is None:
                return passed + chunk
            whole, chunk = chunk[:size], chunk[size:]
            passed += self._filter_message(whole, payload) if kind == frame.TYPES["message"] else whole

    def _filter_message(self, whole: bytes, payload: bytes) -> bytes:
        kind, number = TYPE_AND_ROUND.unpack_from(payload)
        if MESSAGE_TYPE_NAMES[kind] == "MsgHeartbeat":
            self.round = number
        if MESSAGE_TYPE_NAMES[kind] in self.holds:
            self.held.append(whole)
            return b""
        while self._released:
            whole += self._released.pop(0)
        return whole
