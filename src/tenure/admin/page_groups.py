"""The groups that the admin page reads and changes, and what it does about those that do not answer."""

from typing import Protocol
lazy from collections.abc import Mapping, Sequence

from tenure._api.groups import Groups
from tenure._observation.merged import inspect_available
from tenure._process.clock import now_s
from tenure.admin import wire
lazy from tenure._api.backend import Backend
lazy from tenure._observation.merged import MergedInspection

__all__: list[str] = []

INSPECT_TIMEOUT_S = 4.0  # must be shorter than the server's request timeout


class OtherGroups(Protocol):
    """What a member knows about a store whose groups run in separate processes. Thread-safe."""

    def page_groups(self, own: Backend) -> WatchedGroups:
        """Return all groups of the store, with `own` for this member's group."""

    def silent_members(self) -> list[int]:
        """Return the ids of the members, in any group, that do not answer this one."""


class WatchedGroups(Groups):
    """A store's groups, of which some may be known to be `down`, so that the page need not wait for them."""

    def __init__(self, backends: Sequence[Backend], down: Mapping[int, str]) -> None:
        super().__init__(tuple(backends))
        self.down = down


def inspect_groups(groups: Groups, timeout_s: float | None = None) -> MergedInspection:
    """Return an `Inspection` of those groups that answer."""
    deadline = now_s() + (timeout_s or INSPECT_TIMEOUT_S)
    return inspect_available(groups, deadline, groups.down if isinstance(groups, WatchedGroups) else {})


def require_group(inspection: MergedInspection, group: int) -> int:
    """Return `group`, or refuse the request if that group does not answer."""
    if group in inspection.missing:
        raise wire.HttpRefusal(
            f"nothing was done, because group {group} does not answer: {inspection.missing[group]}.",
            http_code="conflict",
        )
    return group


def backend_for_key(groups: Groups, key: bytes, database: int = 0) -> Backend:
    """Return the backend of the group that the admin page should read `key` from."""
    inspection = inspect_groups(groups)
    return groups.backends[require_group(inspection, inspection.group_with(key, database))]
