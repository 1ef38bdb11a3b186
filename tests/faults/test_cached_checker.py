"""The soak tests' checker detects a deliberately broken `cached`."""

import contextlib
from collections import Counter

from tests.harness.waiting import wait_until
from tests.soak import cached_load

from tenure._services.caching.computation import Computation
from tenure.testing import Sandbox


def test_checker_detects_stale_result_published_after_invalidation(tmp_path, monkeypatch):
    async def publish_anyway(self, calls, value):
        await calls.commit(None, {}, {self._key: (value, self._policy.ttl_ms), self._claim: None})
        return value

    monkeypatch.setattr(Computation, "_publish", publish_anyway)
    monkeypatch.setattr(cached_load, "PAUSE_S", 0.005)
    store = Sandbox().store
    with contextlib.ExitStack() as stack:
        for name in "abc":
            stack.enter_context(cached_load.running(store, tmp_path, name))
        complaints = wait_until(lambda: cached_load.check_cached(tmp_path, Counter()))
    assert "older than the invalidation" in complaints[0]
    assert cached_load.check_cached(tmp_path, Counter(), restores=[(0, 2**63)]) == []
