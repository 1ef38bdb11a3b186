"""Keeps a follower's state behind the leader's, as a slow disk would, while its other messages flow."""

import contextlib
lazy from collections.abc import Iterator

from tests.harness.frame_tap import FrameTap
from tests.harness.waiting import wait_until
lazy from tests.harness.network import Network


class Lag:
    """Controls the link from a leader to one follower. Must be created before either of them starts."""

    def __init__(self, network: Network, leader: int, follower: int) -> None:
        self._tap = FrameTap(network.directions[leader, follower])
        self._replies = FrameTap(network.directions[follower, leader]).seen["MsgHeartbeatResp"]
        self._answer_count = 0

    @contextlib.contextmanager
    def without_entries(self) -> Iterator[None]:
        """Drop the log entries that are sent during the block. The leader sends them again afterwards."""
        self._tap.drop("MsgApp")
        self._answer_count = len(self._tap.seen["answer"])
        try:
            yield
        finally:
            self._tap.drop()

    def wait_for_answer(self) -> None:
        """Wait until the follower has handled an answer that the leader has sent since `without_entries` began."""
        wait_until(lambda: len(self._tap.seen["answer"]) > self._answer_count, "the leader answers")
        heartbeat_count = len(self._tap.seen["MsgHeartbeat"])
        wait_until(lambda: len(self._replies) >= heartbeat_count + 2, "the follower replies to later heartbeats")
