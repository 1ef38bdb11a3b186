"""A workload for clients that read `read_mostly` prefixes from their own memory."""

import bisect
import collections
import contextlib
import time

from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.machine import REDIS_PORT
from tests.virtual_time.driver.threads import spawn
from tests.virtual_time.driver.workloads.redis_connection import RedisConnection
from tests.virtual_time.driver.workloads.workload import Workload
from tests.virtual_time.driver.world import SECOND, now

from tenure import errors
from tenure._api.codec import UNDECIDED

PREFIXES = (b"flags/", b"roles/", b"plans/")
TWINS = (b"left", b"right")  # with three groups, they are in different ones under most prefixes
PEEK_EVERY_S = 0.02


class LeasedCounters(Workload):
    """No read returns a lower count than any client, watch or member had seen before it began, or half a transaction.

    Each prefix has a counter, and two twins that only transactions increment. Writes are rare, so that leases begin.
    """

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.seen = collections.defaultdict(lambda: [(0, 0)])  # for each key: when each count was first seen
        self.writes = collections.defaultdict(list)
        self.write_at = dict.fromkeys(PREFIXES, 3 * SECOND)

    def prepare(self, machine) -> None:
        spawn(machine.number, self.peek if machine.member_id is None else self.watch, machine)

    def observe(self, key: bytes, value, began: int | None = None) -> None:
        count, seen = int(value or 0), self.seen[key]
        if began is not None and count < (known := seen[bisect.bisect(seen, (began,)) - 1][1]):
            violation("a read is older than what was seen before it", f"{key}: {count} < {known} at {began / SECOND} s")
        if count > seen[-1][1]:
            seen.append((now(), count))

    def observe_all(self, prefix: bytes, values: list, began: int) -> None:
        for key, value in zip(self.keys_under(prefix), values, strict=True):
            self.observe(key, value, began)
        if values[1] != values[2]:
            violation("a read shows half a transaction", f"{prefix}: {values}")

    def keys_under(self, prefix: bytes) -> list[bytes]:
        return [prefix + name for name in (b"count", *TWINS)]

    def peek(self, machine) -> None:
        """Read as often as a busy service does, but only from memory, which costs the simulation little."""
        store = machine.api
        while machine.wants_calls():
            for prefix in PREFIXES:
                began = now()
                if (values := store._get_many_now(self.keys_under(prefix), None, None)) is not UNDECIDED:
                    counts["reads from a client's memory"] += 1
                    self.observe_all(prefix, values, began)
            time.sleep(PEEK_EVERY_S)

    def watch(self, machine) -> None:
        store = machine.api
        while machine.wants_calls():
            try:
                with store.watch(PREFIXES[machine.number % len(PREFIXES)]) as changes:
                    while machine.wants_calls():
                        with contextlib.suppress(errors.Timeout):
                            change = changes.next(timeout=1)
                            counts["changes watched"] += 1
                            self.observe(change.key, change.value)
            except errors.TenureError:
                time.sleep(0.5)

    async def step(self, client) -> None:
        prefix = client.random.choice(PREFIXES)
        if now() >= self.write_at[prefix] or (self.cluster.active_faults and client.random.random() < 0.03):
            self.write_at[prefix] = now() + client.random.choice([2, 4, 11]) * SECOND
            steps = [self.increment, self.increment_twins] + ([] if client.is_async else [self.increment_by_redis])
        else:
            steps = [self.get, self.get_many] + ([] if client.is_async else [self.get_by_redis])
        await client.random.choice(steps)(client, prefix)

    async def get(self, client, prefix: bytes) -> None:
        key = client.random.choice(self.keys_under(prefix))
        if (call := await client.call("get", key)).ok:
            self.observe(key, call.value, call.began)

    async def get_many(self, client, prefix: bytes) -> None:
        if (call := await client.call("get_many", self.keys_under(prefix))).ok:
            self.observe_all(prefix, call.value, call.began)

    async def increment(self, client, prefix: bytes) -> None:
        self.writes[key := prefix + b"count"].append(call := client.new_call("increment"))
        if (await client.perform(call, client.api.increment, key)).ok:
            self.observe(key, call.value, call.began)
        counts["writes refused because of a lease"] += "read_mostly" in str(call.error)

    async def increment_twins(self, client, prefix: bytes) -> None:
        def increment(transaction) -> list[int]:
            call.attempts += 1
            return [transaction.increment(prefix + name) for name in TWINS]

        self.writes[prefix + TWINS[0]].append(call := client.new_call("run twins"))
        if (await client.perform(call, client.api.run, increment)).ok:
            for name, count in zip(TWINS, call.value, strict=True):
                self.observe(prefix + name, count, call.began)

    async def get_by_redis(self, client, prefix: bytes) -> None:
        self.ask_redis(client, client.new_call("GET", 10, is_local=False), [b"GET", prefix + b"count"])

    async def increment_by_redis(self, client, prefix: bytes) -> None:
        self.writes[prefix + b"count"].append(call := client.new_call("INCR", 10, is_local=False))
        self.ask_redis(client, call, [b"INCR", prefix + b"count"])

    def ask_redis(self, client, call, command: list[bytes]) -> None:
        groups = client.api._groups
        port = REDIS_PORT + groups.backends.index(groups.owner_of(command[1]))
        connection = RedisConnection(self.cluster, client.random, port)
        with call:
            call.value = connection.ask_following_redirections(command, call.timeout)
        connection.close()
        if call.ok:
            self.observe(command[1], call.value, call.began)

    def check(self, api) -> None:
        for key, calls in self.writes.items():
            done = sum(call.status == "ok" for call in calls)
            if not done <= (count := int(api.get(key) or 0)) <= sum(call.status != "fail" for call in calls):
                violation("a counter differs from its increments", f"{key} is {count} after {done} of {len(calls)}")
