"""Workloads that check mutual exclusion."""

import contextlib
import itertools
from dataclasses import dataclass

from tests.virtual_time.driver.clients import result_of
from tests.virtual_time.driver.findings import note, violation
from tests.virtual_time.driver.workloads.workload import Workload
from tests.virtual_time.driver.world import SECOND, now

from tenure import errors


@dataclass
class Tenancy:
    """A period throughout which a holder's `lost` was certainly not set."""

    token: int
    first: int
    last: int = 0


class Tenancies:
    def __init__(self) -> None:
        self._by_token: dict[int, Tenancy] = {}

    def confirm(self, holder) -> bool:
        """Extend the tenancy of a lock, a permit or a scheduled run. Returns false if it is lost."""
        before = now()
        if holder.lost.is_set():
            return False
        self._by_token.setdefault(holder.token, Tenancy(holder.token, now())).last = before
        return True

    def in_order_of_tokens(self) -> list[Tenancy]:
        return [self._by_token[token] for token in sorted(self._by_token)]

    def check_capacity(self, capacity: int, subject: str) -> None:
        current = []
        for tenancy in sorted(self._by_token.values(), key=lambda tenancy: tenancy.first):
            current = [other for other in current if other.last > tenancy.first]
            if len(current) >= capacity:
                violation("too many holders at once", f"{tenancy} beside {current}", subject=subject)
            current.append(tenancy)

    def check_order(self, subject: str) -> None:
        for lower, higher in itertools.pairwise(self.in_order_of_tokens()):
            if lower.last > higher.first:
                details = f"{lower.token} at {lower.last / SECOND} s, after {higher.token}"
                violation("a token is held after a higher one", details, subject=subject)


class Locks(Workload):
    """A lock has one holder at a time, its tokens increase, and it is free in the end."""

    name = "lock"

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.tenancies = Tenancies()
        self.ttl_s = cluster.random.choice([1, 3, 10])

    async def step(self, client) -> None:
        lock = client.api.lock(self.name, ttl=self.ttl_s)
        call = await client.perform(client.new_call(f"acquire {self.name}"), lock.acquire)
        if call.ok:
            await self.hold_and_release(client, lock)

    async def hold(self, client, holder) -> None:
        note(f"{client.name} holds {self.name} with token {holder.token}")
        for _ in range(client.random.choice([1, 1, 3, 20])):
            if not self.tenancies.confirm(holder):
                return
            await client.sleep(client.random.choice([0.001, 0.02, 0.2]))

    async def hold_and_release(self, client, holder) -> None:
        await self.hold(client, holder)
        with client.new_call(f"release {self.name}", 3):
            await result_of(holder.release())

    def check(self, api) -> None:
        self.tenancies.check_capacity(1, self.name)
        self.tenancies.check_order(self.name)
        lock = api.lock(self.name)
        if self.try_final_acquire(lock):
            lock.release()

    def try_final_acquire(self, lock):
        """Return a true value if the lock is free, or becomes free when the TTLs of killed holders end."""
        try:
            return lock.acquire(timeout=25) or True
        except errors.LockHeld:
            violation("a lock stays held without a holder", subject=self.name)
            return None


class LockBlocks(Locks):
    """The same, with `with` blocks that wait without a timeout."""

    name = "block"

    async def step(self, client) -> None:
        with client.new_call("block", 400):
            lock = client.api.lock(self.name, ttl=self.ttl_s)
            with contextlib.suppress(errors.LockLost):
                if client.is_async:
                    async with lock:
                        await self.hold(client, lock)
                else:
                    with lock:
                        await self.hold(client, lock)


class Semaphores(Locks):
    """A semaphore has at most as many holders as permits."""

    name = "semaphore"
    PERMITS = 2

    async def step(self, client) -> None:
        semaphore = client.api.semaphore(self.name, self.PERMITS, ttl=self.ttl_s)
        call = await client.perform(client.new_call(f"acquire {self.name}"), semaphore.acquire)
        if call.ok:
            await self.hold_and_release(client, call.value)

    def check(self, api) -> None:
        self.tenancies.check_capacity(self.PERMITS, self.name)
        if permit := self.try_final_acquire(api.semaphore(self.name, 1)):
            permit.release()
