"""`UnconfirmedState`: a snapshot that contains keys past their TTL, taken while the store rejects writes.

A key only counts as expired once a write confirms the expiry in the log. Here the store rejected that write, so reading
such a key raises the write's error. All other keys can be read normally.
"""

import copy
from typing import Any

from tenure._api.codec import UNDECIDED
lazy from tenure._api.views import PinnedState
lazy from tenure._store.views.reading import View
lazy from tenure.errors import TenureError


class UnconfirmedState:
    """Wraps one committed state of database 0, and raises `refusal` for a key whose expiry is not confirmed."""

    def __init__(self, state: PinnedState, view: View, refusal: TenureError) -> None:
        self.unchecked, self._view, self._refusal = state, view, refusal

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unchecked, name)

    @property
    def version(self) -> int:
        """The version of the wrapped state."""
        return self.unchecked.version

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """Return the value of `key`, or None. Raises `refusal` if the key has an unconfirmed expiry."""
        self._check(key)
        return self.unchecked.get(key, database)

    def ttl_ms(self, key: bytes, database: int = 0) -> int | None:
        """Return the remaining TTL of `key`. Raises `refusal` if the key has an unconfirmed expiry."""
        self._check(key)
        return self.unchecked.ttl_ms(key, database)

    def count_live(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """Count the keys in a range. Raises `refusal` if any of them has an unconfirmed expiry."""
        more: bytes | None = first
        while more is not None:
            more = self.page(more, end, database=database, values=False)[1]
        return self.unchecked.count_live(first, end, database)

    def page(
        self,
        first: bytes,
        end: bytes | None,
        backwards: bool = False,
        most: int = 1000,
        database: int = 0,
        values: bool = True,
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Return one page of a range's (key, value) pairs, and the next page's bound (None on the last page).

        Raises `refusal` if any of these keys has an unconfirmed expiry.
        """
        pairs, more = self.unchecked.page(first, end, backwards, most, database, values)
        for key, _ in pairs:
            self._check(key)
        return pairs, more

    def _check(self, key: bytes) -> None:
        if self._view.ttl_ms(key, False) is UNDECIDED:
            raise copy.copy(self._refusal)
