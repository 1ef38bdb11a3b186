"""`Session`: assigns sequence numbers to writes, so that a retried write is executed only once.

A *numbered* request carries the session's random id and a sequence number. If the request changes any data, the leader
stores the answer and returns it again for a retry. Each request also carries the session's lowest outstanding number,
which lets the leader discard older answers. Any remaining answers are discarded by the session's closing request
(`last_word`), or a few minutes after the session ends.

A numbered request is sent as a *head* followed by a *body*. A large request is its own body, so that adding a header or
a flag never copies it. For all others, the head is the whole request and the body is empty.
"""

import math
import secrets
lazy from collections.abc import Awaitable, Callable

from tenure._api.codec import deduplication
from tenure._process.clock import now_s
from tenure._process.greenlets import unpatched
from tenure._process.signals import under_lock
from tenure.errors import OutcomeUnknown

NUMBERED_PREFIX = b"\x03"  # the first byte of a numbered request
SMALL_ANSWER_BYTES = 64  # the group always stores answers up to this size
MIN_BODY_BYTES = 1 << 18  # below this size, copying a request is cheaper than sending it separately
REPEATED_S = 43_200.0  # how long a write may be resent; members forget their answers after a day
FINISHED_AT = -math.inf  # stands for the time of a request that is no longer open
MAX_IN_FLIGHT_S = 10.0  # how long an abandoned request can remain in flight to a member


class Session:
    """Assigns sequence numbers to write requests. A process can have more than one session.

    Thread-safe, and safe to re-enter from a signal handler.
    """

    def __init__(self) -> None:
        self._id = secrets.randbits(64)
        self._lock = unpatched("_thread", "RLock")()  # gevent's lock would need a hub on the background thread
        self._last = 0
        self._oldest = 1  # all requests with lower numbers have finished
        self._open: dict[int, float] = {}  # for each open request, the latest time that it can reach a member

    def is_idle(self) -> bool:
        """Whether no caller is waiting for an answer."""
        return math.inf not in list(self._open.values())

    def last_word(self) -> bytes:
        """Build the request that drops this session's stored answers. Any client may send it once the session ends."""
        return NUMBERED_PREFIX + self._id.to_bytes(8, "little")

    def once[T](self, request: bytes, send: Callable[[bytes, bytes], T]) -> T:
        """Add a sequence number to `request` and call `send(head, body)`, which may then safely retry it.

        `once_async` duplicates this code, because a shared context manager would add several microseconds per write.
        """
        taken: list[int] = []
        is_over = False
        try:
            head, body = self._begin(request, taken)
            result = send(head, body)
            is_over = True
            return result
        except Exception as error:
            is_over = not isinstance(error, OutcomeUnknown)
            raise
        finally:
            for number in taken:
                if is_over:
                    self._open.pop(number, None)
                else:
                    self._open[number] = now_s() + MAX_IN_FLIGHT_S

    async def once_async[T](self, request: bytes, send: Callable[[bytes, bytes], Awaitable[T]]) -> T:
        """The asyncio version of `once`."""
        taken: list[int] = []
        is_over = False
        try:
            head, body = self._begin(request, taken)
            result = await send(head, body)
            is_over = True
            return result
        except Exception as error:
            is_over = not isinstance(error, OutcomeUnknown)
            raise
        finally:
            for number in taken:
                if is_over:
                    self._open.pop(number, None)
                else:
                    self._open[number] = now_s() + MAX_IN_FLIGHT_S

    def _begin(self, request: bytes, taken: list[int]) -> tuple[bytes, bytes]:
        """Return the head and the body of `request` with a new sequence number.

        The number is also appended to `taken`, so that the caller can clean up even if this call is interrupted.
        """
        number, oldest = under_lock(self._lock, self._next_numbers, taken)
        header = deduplication.header_for_client(self._id, number, oldest, request)
        return (header + request, b"") if len(request) < MIN_BODY_BYTES else (header, request)

    def _next_numbers(self, taken: list[int]) -> tuple[int, int]:
        self._last = number = self._last + 1  # add no call before the next line: it could let a signal handler run
        self._open[number] = math.inf
        taken += (number,)
        oldest, now = self._oldest, now_s()
        while self._open.get(oldest, FINISHED_AT) < now:
            self._open.pop(oldest, None)
            oldest += 1
        self._oldest = oldest
        return number, oldest
