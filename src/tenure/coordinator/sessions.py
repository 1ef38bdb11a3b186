"""`Session`: numbers writes, so that one that is resent after a lost answer is executed only once.

The leader keeps what it answered to a numbered request that changed something, and a retry gets the same answer. Each
request also carries the lowest number that the session still waits for, and the leader drops earlier answers.
"""

from __future__ import annotations

import math
import secrets
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

from tenure.coordinator.clock import now_s
from tenure.coordinator.encoding import deduplication
from tenure.errors import OutcomeUnknown

if TYPE_CHECKING:
    from collections.abc import Iterator


__all__ = ["REPEATED_S", "Session"]

REPEATED_S = 43200.0  # how long a write may be resent; members forget their answers after a day
UNDER_WAY_S = 10.0  # how long an abandoned request may still arrive at a member


class Session:
    """The requests of one process, or of a part of it. Any thread, and a signal handler that interrupts a call."""

    def __init__(self) -> None:
        self._id = secrets.randbits(64)
        self._lock = threading.RLock()
        self._last = 0
        self._oldest = 1  # no earlier number is open
        self._open: dict[int, float] = {}  # until when each request may arrive at a member

    @contextmanager
    def numbered(self, request: bytes) -> Iterator[bytes]:
        """Give a request its number.

        Within the block it may be sent any number of times, and takes effect only once.
        """
        is_over, number = False, 0
        try:
            with self._lock:
                self._last = number = self._last + 1  # no call until it is open: a signal handler could run there
                self._open[number] = math.inf
                oldest, now = self._oldest, now_s()
                while self._open.get(oldest, -math.inf) < now:
                    self._open.pop(oldest, None)
                    oldest += 1
                self._oldest = oldest
            yield deduplication.encode_for_client(self._id, number, oldest, request)
            is_over = True
        except Exception as error:
            is_over = not isinstance(error, OutcomeUnknown)
            raise
        finally:
            if is_over:
                self._open.pop(number, None)
            elif number:
                self._open[number] = now_s() + UNDER_WAY_S
