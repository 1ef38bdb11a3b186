"""Workloads for caching, rate limits and schedules."""

import asyncio
import collections
import time

from tests.virtual_time.driver.clients import result_of
from tests.virtual_time.driver.findings import note, violation
from tests.virtual_time.driver.workloads.locks import Tenancies
from tests.virtual_time.driver.workloads.workload import WITH_ONE_GROUP, Workload
from tests.virtual_time.driver.world import SECOND, now


class Caches(Workload):
    """Once `invalidate` has returned, no new call gets an older result."""

    # What the cached functions read. If they captured the workload instead, no two nodes would share results.
    source_value = 0

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        Caches.source_value = 0
        self.invalidated_below = 0
        self.options = cluster.random.choice([{}, {"stale": 2}])

    def prepare(self, machine) -> None:
        def compute() -> int:
            value = Caches.source_value
            time.sleep(0.03)
            return value

        async def compute_async() -> int:
            value = Caches.source_value
            await asyncio.sleep(0.03)
            return value

        machine.cached = machine.api.cached(ttl=3, name="compute", **self.options)(compute)
        machine.cached_async = machine.api.cached(ttl=3, name="compute", **self.options)(compute_async)

    async def step(self, client) -> None:
        function = client.machine.cached_async if client.is_async else client.machine.cached
        if client.random.random() < 0.25:
            await self.invalidate(client, function)
            return
        required = self.invalidated_below
        with client.new_call("cached", 60) as call:
            call.value = await result_of(function())
        if call.ok and call.value < required:
            violation("an invalidated result was used", f"node {client.machine.number}: {call.value} < {required}")

    async def invalidate(self, client, function) -> None:
        Caches.source_value = value = Caches.source_value + 1
        invalidate = client.random.choice([function.invalidate, function.invalidate_all])
        with client.new_call("invalidate", 9.9) as call:  # below 10 s, since even a gentle run's fault may fail it
            await result_of(invalidate())
        if call.ok:
            self.invalidated_below = max(self.invalidated_below, value)


class Limits(Workload):
    """A window allows no more calls than its limit."""

    LIMIT = 5

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.allowed = collections.Counter()

    async def step(self, client) -> None:
        key = f"limit {now() // (5 * SECOND)}"
        call = await client.call("limit", key, self.LIMIT, per=10**5, exact=client.random.choice([None, True]))
        if call.ok and call.value:
            self.allowed[key] += 1
        if self.allowed[key] > self.LIMIT:
            violation("a rate limit is exceeded", key)


class Schedules(Workload):
    """Each attempt of a run happens once, runs overlap only after `lost` is set, and the schedule continues."""

    deployments = WITH_ONE_GROUP

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.tokens = {}  # by due time and attempt
        self.tenancies = Tenancies()

    def prepare(self, machine) -> None:
        @machine.api.every(1, name="job", ttl=3)
        def job(run) -> None:
            note(f"runs the job of {run.due:%M:%S}, attempt {run.attempt}, token {run.token}")
            if self.tokens.setdefault((run.due, run.attempt), run.token) != run.token and not run.lost.is_set():
                violation("a job ran twice", f"{run.due}, attempt {run.attempt}")
            for _ in range(5):
                self.tenancies.confirm(run)
                time.sleep(0.05)

    def check(self, api) -> None:
        self.tenancies.check_order("job")
        runs = self.tenancies.in_order_of_tokens()
        if not runs or runs[-1].last < self.cluster.calm_at:
            violation("a schedule has stopped")
