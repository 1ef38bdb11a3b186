"""`ReleaseSender`: the attached process's side of release on death; see `deaths.py`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from typing import TYPE_CHECKING

from tenure._process.background import background
from tenure._shared.deaths import pidfd_of
from tenure._shared.messages import send

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__ = ["ReleaseSender"]

RETRY_S = 0.01


class ReleaseSender:
    """For one holder. Any thread; it takes no lock and never waits.

    The socket takes only a few hundred unread messages. The background thread sends the others.

    Attributes:
        lacks_pidfd: whether this process could get no pidfd of itself, so that the holder would not learn of its death.
    """

    def __init__(self, connection: socket.socket) -> None:
        self.lacks_pidfd = False
        self._connection = connection
        self._has_sent_pidfd = False
        self._unsent: dict[bytes, bool] = {}  # whether each request is wanted
        self._is_retrying = False

    def send(self, requests: Iterable[bytes], *, is_wanted: bool) -> None:
        """Leave requests with the holder, or withdraw them."""
        self._unsent.update(dict.fromkeys(requests, is_wanted))
        if not self._send_unsent() and not self._is_retrying:
            background().start(self._retry)

    async def _retry(self) -> None:
        if not self._is_retrying:
            while self._unsent:
                self._is_retrying = True
                await asyncio.sleep(RETRY_S)
                self._is_retrying = (
                    False  # first, so that a caller who fails after the last attempt starts another task
                )
                self._send_unsent()

    def _send_unsent(self) -> bool:
        """Returns False if the socket is full."""
        with contextlib.suppress(KeyError):  # nothing is left
            while True:
                request, is_wanted = self._unsent.popitem()
                try:
                    self._send_one(request, is_wanted=is_wanted)
                except BlockingIOError:
                    self._unsent.setdefault(request, is_wanted)
                    return False
                except OSError:  # the holder has ended, and the next one gets all requests
                    self._unsent.clear()
        return True

    def _send_one(self, request: bytes, *, is_wanted: bool) -> None:
        pidfd = None if self._has_sent_pidfd else pidfd_of(os.getpid())
        self.lacks_pidfd = pidfd is None and not self._has_sent_pidfd
        send(self._connection, (request, is_wanted), [pidfd.fileno()] if pidfd else [], flags=socket.MSG_DONTWAIT)
        self._has_sent_pidfd |= pidfd is not None
