"""`Session`: numbers writes, so that one that is resent after a lost answer is executed only once.

The leader keeps what it answered to a numbered request that changed something, and a retry gets the same answer. Each
request also carries the lowest number that the session still waits for, and the leader drops earlier answers.
"""

from __future__ import annotations

import secrets
import threading
from collections import deque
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
    """The requests of one process, or of a part of it. Any thread."""

    def __init__(self) -> None:
        self._id = secrets.randbits(64)
        self._lock = threading.Lock()
        self._last = 0
        self._open: dict[int, None] = {}  # in order
        self._given_up: deque[tuple[float, int]] = deque()

    @contextmanager
    def numbered(self, request: bytes) -> Iterator[bytes]:
        """Give a request its number.

        Within the block it may be sent any number of times, and takes effect only once.
        """
        with self._lock:
            self._last = number = self._last + 1
            self._open[number] = None
            while self._given_up and self._given_up[0][0] < now_s():
                del self._open[self._given_up.popleft()[1]]
            oldest = next(iter(self._open))
        is_over = False
        try:
            yield deduplication.encode_for_client(self._id, number, oldest, request)
            is_over = True
        except Exception as error:
            is_over = not isinstance(error, OutcomeUnknown)
            raise
        finally:
            with self._lock:
                if is_over:
                    del self._open[number]
                else:
                    self._given_up.append((now_s() + UNDER_WAY_S, number))
