"""`UnconfirmedState`: a snapshot that has keys whose TTL has passed, taken while the store refuses writes.

A key counts as expired only once a write has confirmed the expiry in the log. All other keys can be read, so only a
read that touches such a key raises the error of the refused write.
"""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any

from tenure._api.codec import UNDECIDED

if TYPE_CHECKING:
    from tenure._api.views import PinnedState
    from tenure._store.views.reading import View
    from tenure.errors import TenureError

__all__ = ["UnconfirmedState"]


class UnconfirmedState:
    """Wraps one committed state of database 0, and raises `refusal` for a key whose expiry is not confirmed."""

    def __init__(self, state: PinnedState, view: View, refusal: TenureError) -> None:
        self._state, self._view, self._refusal = state, view, refusal

    def __getattr__(self, name: str) -> Any:
        return getattr(self._state, name)

    @property
    def version(self) -> int:
        """The version of the wrapped state: a number that rises with each write to the store."""
        return self._state.version

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """Return the value of `key`, or None. Raises the refusal if the key's expiry is not confirmed."""
        self._check(key)
        return self._state.get(key, database)

    def count_live(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """Count the keys of a range. Raises the refusal if the range has a key whose expiry is not confirmed."""
        more: bytes | None = first
        while more is not None:
            more = self.page(more, end, database=database)[1]
        return self._state.count_live(first, end, database)

    def page(
        self, first: bytes, end: bytes | None, backwards: bool = False, most: int = 1000, database: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Return some keys and values of a range, and the bound of the next page; None after the last page.

        Raises the refusal if the expiry of one of these keys is not confirmed.
        """
        pairs, more = self._state.page(first, end, backwards, most, database)
        for key, _ in pairs:
            self._check(key)
        return pairs, more

    def _check(self, key: bytes) -> None:
        if self._view.ttl_ms(key, False) is UNDECIDED:
            raise copy.copy(self._refusal)
