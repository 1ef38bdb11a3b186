"""`UnconfirmedState`: a state with expired keys, in a store that cannot log their expiry just now.

A key counts as expired only once the log says so. All other keys can be read, so only a read that touches such a key
raises the error of the refused write.
"""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any

from tenure._api.codec import UNDECIDED

if TYPE_CHECKING:
    from tenure._api.views import PinnedState
    from tenure._store.reading import View
    from tenure.errors import TenureError

__all__ = ["UnconfirmedState"]


class UnconfirmedState:
    """A `PinnedState` of database 0."""

    def __init__(self, state: PinnedState, view: View, refusal: TenureError) -> None:
        self._state, self._view, self._refusal = state, view, refusal

    def __getattr__(self, name: str) -> Any:
        return getattr(self._state, name)

    @property
    def version(self) -> int:
        """See `PinnedState`."""
        return self._state.version

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """See `PinnedState`."""
        self._check(key)
        return self._state.get(key, database)

    def count_live(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """See `PinnedState`."""
        more: bytes | None = first
        while more is not None:
            more = self.page(more, end, database=database)[1]
        return self._state.count_live(first, end, database)

    def page(
        self, first: bytes, end: bytes | None, backwards: bool = False, most: int = 1000, database: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """See `PinnedState`."""
        found, more = self._state.page(first, end, backwards, most, database)
        for key, _ in found:
            self._check(key)
        return found, more

    def _check(self, key: bytes) -> None:
        if self._view.ttl_ms(key, False) is UNDECIDED:
            raise copy.copy(self._refusal)
