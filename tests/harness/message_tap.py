"""Watches the Raft messages on one direction of a proxy, and holds back those of chosen types."""

import struct

from tests.harness.frame_tap import FrameTap
lazy from tests.harness.frame_tap import Frame
lazy from tests.harness.proxy import Direction

ROUND = struct.Struct("<64xQ")  # at the same offset in every version of the protocol


class MessageTap:
    """A message filter for unencrypted links.

    Attributes:
        holds: the types of messages to hold back, such as "MsgHeartbeat".
        held: the messages that are being held back.
        round: the ReadIndex round of the latest heartbeat.
    """

    def __init__(self, direction: Direction) -> None:
        self.holds: set[str] = set()
        self.held: list[Frame] = []
        self.round = 0
        self._tap = FrameTap(direction)
        self._tap.change = self._filter

    def release(self) -> None:
        """Deliver the held messages after the next Raft message that passes."""
        while self.held:
            self._tap.insert(self.held.pop(0))

    def _filter(self, message: Frame) -> list[Frame]:
        if message.name == "MsgHeartbeat":
            (self.round,) = ROUND.unpack_from(message.payload)
        if message.name in self.holds:
            self.held.append(message)
            return []
        return [message]
