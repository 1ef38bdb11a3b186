"""Publishes which rate limits are refusing requests, for the admin page and the metrics.

A process reports such a limit by posting a *notice*: a lock that serves only as a marker, and whose name identifies the
limit. The admin page lists these locks. Notices are throttled, because refusals come in bursts and clients can generate
any number of keys.

Not every refusal reaches `note_refusal`: the limiter's compiled fast path (`LimitShortcut`) only counts its refusals.
However, the fast path is skipped for the first refusal in each window, and whenever the cached count is more than half
a second old. `note_refusal` is therefore still called about twice a second while a limit keeps refusing requests.
"""

import contextlib
from functools import partial
from typing import NamedTuple

from tenure._api import problems
from tenure._api.activity import activity_of, count
from tenure._api.codec import locks
from tenure._api.holders import notice_request
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.server_detection import may_keep_threads
from tenure._services.limits.windows import window_ms
from tenure._services.locks.acquisitions import MAX_NAME_BYTES
from tenure.errors import TenureError
lazy from tenure._api.backend import Backend
lazy from tenure._api.holders import Held
lazy from tenure._services.limits.windows import Decision, Name

PREFIX = b"\0refusing:"  # lock name prefix, followed by the window length in milliseconds, the limit and the key
NOTICE_TTL_S = 60.0
NOTICE_PERIOD_S = 20.0
MAX_NOTICES_PER_PERIOD = 10  # the most notices a process may post per period


class RefusingLimit(NamedTuple):
    """A rate limit that refused a request `ago_s` seconds ago. Later refusals may not be published yet."""

    key: bytes
    limit: int
    per_s: float
    ago_s: float


def note_refusal(backend: Backend, name: Name, limit: int) -> None:
    """Count a refusal, and post a notice for its limit unless one was posted recently. Thread-safe and lock-free."""
    activity = activity_of(backend)
    count(activity.limit_refusals)
    posted, until = activity.reported_limits
    if (now := now_s()) >= until:
        posted, _ = activity.reported_limits = (set(), now + NOTICE_PERIOD_S)
    if len(posted) < MAX_NOTICES_PER_PERIOD and name not in posted and may_keep_threads():
        posted.add(name)
        work = partial(post, backend, name, limit)
        background().start(partial(problems.supervise, backend, "reporting a rate limit's refusals", work))


def record_if_refused(decision: Decision, backend: Backend, name: Name, limit: int) -> Decision:
    """Pass a decision on, and note it if it is a refusal."""
    if not decision.allowed:
        note_refusal(backend, name, limit)
    return decision


async def post(backend: Backend, name: Name, limit: int) -> None:
    notice = b"%b%d:%d:%b" % (PREFIX, window_ms(name[1]), limit, name[0])
    with contextlib.suppress(TenureError):  # retried in the next period
        await backend.send_async(notice_request(locks.ACQUIRE, notice[:MAX_NAME_BYTES], NOTICE_TTL_S), None)


def parse_refusal_notice(held: Held) -> RefusingLimit | None:
    """Decode a held lock as a refusal notice. Returns None if its name has the wrong format."""
    try:
        per_ms, limit, key = held.name.removeprefix(PREFIX).split(b":", 2)
        return RefusingLimit(key, int(limit), int(per_ms) / 1000, max(0.0, NOTICE_TTL_S - held.left_s))
    except ValueError, OverflowError:
        return None
