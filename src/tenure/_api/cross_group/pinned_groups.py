"""`PinnedGroups`: a snapshot of a store whose groups are all in local memory."""

from tenure._api.groups import group_of
from tenure._api.pages import join_pages
from tenure._api.versions import store_version
lazy from tenure._api.groups import Groups
lazy from tenure._api.pages import Page
lazy from tenure._api.views import PinnedState


class PinnedGroups:
    """One state of each group, all of the same instant. Implements `PinnedState`."""

    __slots__ = ("_groups", "_states")

    def __init__(self, groups: Groups, states: list[PinnedState]) -> None:
        self._groups, self._states = groups, states

    @property
    def version(self) -> int:
        """See `PinnedState`."""
        return store_version([state.version for state in self._states])

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """See `PinnedState`."""
        return self._states[group_of(key, len(self._states))].get(key, database)

    def ttl_ms(self, key: bytes, database: int = 0) -> int | None:
        """See `PinnedState`."""
        return self._states[group_of(key, len(self._states))].ttl_ms(key, database)

    def count_live(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """See `PinnedState`."""
        return sum(state.count_live(first, end, database) for state in self._owners(first, end))

    def page(
        self,
        first: bytes,
        end: bytes | None,
        backwards: bool = False,
        most: int = 1000,
        database: int = 0,
        values: bool = True,
    ) -> tuple[Page, bytes | None]:
        """Return one page of a range, with up to `most` pairs from each group, and the next page's bound."""
        pages = [state.page(first, end, backwards, most, database, values) for state in self._owners(first, end)]
        return join_pages(self._groups, pages, backwards)

    def _owners(self, first: bytes, end: bytes | None) -> list[PinnedState]:
        return [
            self._states[self._groups.backends.index(backend)] for backend in self._groups.owners_of_range(first, end)
        ]
