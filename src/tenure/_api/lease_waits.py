"""Tells the truth to a writer whose timeout may not outlast other clients' leases (`_store/client_leases.pyx`).

A write that timed out while it waited at the leader would have an unknown outcome. So a *hurried* write asks for a
refusal instead. It then waits here, or raises `Timeout` if it has too little time. Its attempt has stopped the renewal
of the leases either way.
"""

import math
import re
from typing import Any, NamedTuple, Self, cast

from tenure._process.clock import now_s
from tenure.config import as_seconds
from tenure.errors import Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._api.waits import Waits

HURRIED_BELOW_S = 1.0  # twice the length of a lease
COMMIT_S = 0.05  # the time that a write should have left when the leases end
REFUSAL_PATTERN = re.compile(
    rb"-?TRYAGAIN a transaction over groups or a lease is in the way for (\d+) ms, on the prefix 0x(\w*)"
)
HURRIED = b"\x06"  # see `_store/machine.pxd`
MAY_BE_HURRIED = (b"\x01", b"\x02")
RECORDS, INTERNAL_DATABASE = [b"\0leased", b"\0level"], 16
LEVEL = 22  # from which leaders grant leases, and know hurried requests


class LeaseWait(NamedTuple):
    """The leader's refusal of a write: when the leases end, and on which prefix."""

    until: float
    prefix: bytes

    @classmethod
    def parse(cls, answer: bytes) -> Self | None:
        """Return the wait that `answer` asks for, or None if it is another answer."""
        found = REFUSAL_PATTERN.match(answer)
        return found and cls(now_s() + int(found[1]) / 1000, bytes.fromhex(found[2].decode()))

    def pause_s(self, deadline: float | None) -> float:
        """Return how long to wait before the write is sent again. Raises `Timeout` if that would be too late."""
        left_s = max(0.0, self.until - now_s())
        if self.until + COMMIT_S > (deadline or math.inf):
            raise Timeout(
                f"nothing was written, because clients hold leases on the `read_mostly` prefix "
                f"{self.prefix.decode(errors='backslashreplace')!r} for another {left_s:.2f} s: try again as soon as "
                f"they have ended, or allow a `timeout` of {HURRIED_BELOW_S:.0f} s"
            )
        return left_s


def must_hurry(backend: Backend, request: bytes, timeout_s: float | None) -> bool:
    """Whether a process with a copy of the store should hurry a request: time is short, and clients have leases."""
    if limit_s(backend, timeout_s) >= HURRIED_BELOW_S or not request.startswith(MAY_BE_HURRIED):
        return False
    view = backend.view()
    leased, level = (None, None) if view is None else cast("list[Any]", view.get_many(RECORDS, True, INTERNAL_DATABASE))
    return leased is not None and level is not None and level[0] >= LEVEL  # a member may have been downgraded


async def send_hurried(waits: Waits, backend: Backend, request: bytes, timeout_s: float | None) -> bytes:
    """Send a request for which `must_hurry` holds, and return its answer."""
    deadline = now_s() + limit_s(backend, timeout_s)
    while True:
        answer = await waits.send(backend, HURRIED + request, max(0.0, deadline - now_s()))
        if (wait := LeaseWait.parse(answer)) is None:
            return answer
        await waits.sleep(wait.pause_s(deadline))


def limit_s(backend: Backend, timeout_s: float | None) -> float:
    return backend.default_timeout_s if timeout_s is None else as_seconds("timeout", timeout_s)
