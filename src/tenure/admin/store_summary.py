"""Finds the failed jobs, the problems and the outages of all groups, for the headline of the admin page."""

import threading
from typing import NamedTuple

from tenure._observation.service import build_summary
from tenure._process.clock import monotonic_s
from tenure.admin.page_groups import inspect_groups
lazy from tenure._api.groups import Groups
lazy from tenure._observation.merged import MergedInspection
lazy from tenure._observation.schema import ServiceSummary

__all__: list[str] = []

CACHE_TTL_S = 0.5
TIMEOUT_S = 3.0  # the page waits four seconds for its answer


class StoreSummary(NamedTuple):
    """The summary of the groups that answer, and the reasons why the others are `missing`, by group."""

    service: ServiceSummary
    missing: dict[int, str]

    def missing_lines(self) -> list[str]:
        """Return a line for each missing group."""
        return [f"group {group}: {error}" for group, error in self.missing.items()]


class StoreSummaries:
    """Shares a summary between all viewers, so that requests without a token cannot load the groups. Thread-safe."""

    def __init__(self) -> None:
        self._locks = {shows_names: threading.Lock() for shows_names in (False, True)}
        self._latest: dict[bool, tuple[float, StoreSummary]] = {}

    def current(self, groups: Groups, *, shows_names: bool) -> StoreSummary:
        """Return a recent summary. See `build_summary` for `shows_names`."""

        def summarize(inspection: MergedInspection) -> StoreSummary:
            return StoreSummary(build_summary(inspection, shows_names=shows_names), inspection.missing)

        with self._locks[shows_names]:
            if (latest := self._latest.get(shows_names)) is None or monotonic_s() - latest[0] >= CACHE_TTL_S:
                summary = inspect_groups(groups, TIMEOUT_S).read(summarize)
                latest = self._latest[shows_names] = (monotonic_s(), summary)
        return latest[1]
