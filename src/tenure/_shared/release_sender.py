"""`ReleaseSender`: tells the holder which locks to release if this process dies. See `release_on_death.py`."""

import asyncio
import contextlib
import os
import socket
lazy from collections.abc import Iterable

from tenure._process.background import background
from tenure._process.restarts import Supervisor
from tenure._shared.messages import send
from tenure._shared.release_on_death import try_open_pidfd

RETRY_S = 0.01


class ReleaseSender:
    """Sends lock release requests to one holder. Thread-safe, lock-free and non-blocking.

    The socket buffers only a few hundred messages. The background thread sends the rest later.

    Attributes:
        lacks_pidfd: whether this process failed to open its own pidfd. If so, the holder cannot detect its death.
    """

    def __init__(self, connection: socket.socket) -> None:
        self.lacks_pidfd = False
        self._connection = connection
        self._has_sent_pidfd = False
        self._unsent: dict[bytes, bool] = {}  # request -> True to register it, False to withdraw it
        self._is_retrying = False

    def send(self, requests: Iterable[bytes], *, is_wanted: bool) -> None:
        """Register release requests with the holder, or withdraw them."""
        self._unsent.update(dict.fromkeys(requests, is_wanted))
        if not self._send_unsent() and not self._is_retrying:
            background().start(lambda: Supervisor("telling the holder about locks").run_async(self._retry))

    async def _retry(self) -> None:
        if not self._is_retrying:
            while self._unsent:
                self._is_retrying = True
                try:
                    await asyncio.sleep(RETRY_S)
                finally:  # clear the flag before sending, so that a caller whose send fails later starts a new task
                    self._is_retrying = False
                self._send_unsent()

    def _send_unsent(self) -> bool:
        """Send the queued requests. Returns False if the socket fills up."""
        with contextlib.suppress(KeyError):  # nothing is left
            while True:
                request, is_wanted = self._unsent.popitem()
                try:
                    self._send_one(request, is_wanted=is_wanted)
                except BlockingIOError:
                    self._unsent.setdefault(request, is_wanted)
                    return False
                except OSError:  # the holder has exited; all requests are resent to the next one
                    self._unsent.clear()
        return True

    def _send_one(self, request: bytes, *, is_wanted: bool) -> None:
        pidfd = None if self._has_sent_pidfd else try_open_pidfd(os.getpid())
        self.lacks_pidfd = pidfd is None and not self._has_sent_pidfd
        send(self._connection, (request, is_wanted), [pidfd.fileno()] if pidfd else [], flags=socket.MSG_DONTWAIT)
        self._has_sent_pidfd |= pidfd is not None
