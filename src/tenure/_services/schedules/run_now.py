"""Requests an extra run of a schedule. One of the processes that declared the schedule then starts the run."""

import time

from tenure._api import commands, reads
from tenure._api.commands import deadline_after, seconds_until
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX
lazy from tenure._api.backend import Backend


def request_run(backend: Backend, name: bytes, timeout_s: float | None) -> bool:
    """Request one run of the schedule `name`. Returns False if no process has declared that schedule."""
    deadline = deadline_after(timeout_s)
    if reads.read(backend, reads.READ_TTL_MS, [RECORD_PREFIX + name], timeout_s) is None:
        return False
    request = commands.set(REQUEST_PREFIX + name, b"%d" % (time.time() * 1000), None, None)
    commands.outcome(backend.send(request, seconds_until(deadline)))
    return True
