"""`AttachedStore`: the base of the shared stores, which keep their `aio` and `json` objects.

Building one of those costs more than a read. They refer to the store, so keeping them makes a reference cycle. That
would delay the closing of a forgotten plain store, but a forgotten shared store stays attached anyway.
"""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

from tenure._api.json_values import JsonValues
from tenure.store import Store

if TYPE_CHECKING:
    from tenure._api.backend import Backend

__all__ = ["AttachedStore"]


class AttachedStore(Store):
    """The kept objects reach the member through the store's backend, so they follow a fork and a takeover."""

    def _own(self, backend: Backend) -> None:
        super()._own(backend)
        self._kept_aio, self._kept_json = self._new_aio(), JsonValues(self)
        self._find_aio = weakref.ref(self._kept_aio)

    def _end_companions(self) -> None:
        self._kept_aio = self._kept_json = None  # so that a closed store and its descriptors need no garbage collection
        super()._end_companions()
