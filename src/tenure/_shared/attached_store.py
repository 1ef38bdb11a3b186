"""The base class for shared stores, which caches their `aio` and `json` objects.

Creating either object costs more than a read, but caching them creates a reference cycle. That would prevent an
unshared store from closing as soon as its last reference is dropped. A shared store stays attached even without
references, so the cycle does no harm here.
"""

import weakref

from tenure._api.json_values import JsonValues
from tenure.store import Store
lazy from tenure._api.backend import Backend


class AttachedStore(Store):
    """A store that caches its `aio` and `json` objects, which stay valid after a fork or a takeover."""

    def _take_ownership(self, backend: Backend) -> None:
        super()._take_ownership(backend)
        self._kept_aio, self._kept_json = self._new_aio(), JsonValues(self)
        self._find_aio = weakref.ref(self._kept_aio)

    def _prepare_to_close(self) -> None:
        self._kept_aio = self._kept_json = None  # break the cycle, so that the descriptors are freed promptly
        super()._prepare_to_close()
