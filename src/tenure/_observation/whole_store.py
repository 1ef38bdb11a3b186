"""Finds the schedules of a store that `of` has restricted to one group.

A schedule that is declared through `of` belongs to the whole store, so its record and its problems can be in any group.
"""

import contextlib

from tenure._api.commands import seconds_until
from tenure._observation.inspection import inspect
from tenure._observation.merged import MergedInspection
from tenure._process.clock import now_s
from tenure.errors import TenureError
lazy from tenure._api.backend import Backend
lazy from tenure._api.groups import Groups

PROBE_S = 1.0


def probe(backend: Backend, deadline: float) -> None:
    """Make a linearizable read, which also updates the replica. Raises `TenureError` if the group does not answer."""
    backend.attach()
    if backend.fence(deadline) is None:
        backend.query([b"EXISTS", b"tenure:"], seconds_until(deadline))


def inspect_whole_store(groups: Groups, timeout_s: float) -> MergedInspection | None:
    """Inspect `groups` and those other groups of their store that are up. Returns None if the store has no others."""
    if groups.whole is None:
        return None
    answering = []
    for backend in groups.whole.backends:
        with contextlib.suppress(TenureError):
            if backend not in groups.backends:
                probe(backend, now_s() + PROBE_S)
            answering.append(backend)
    deadline = now_s() + timeout_s
    return MergedInspection([inspect(backend, deadline) for backend in answering])
