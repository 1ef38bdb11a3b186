"""Workloads that check how current reads are."""

import bisect
import collections

from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.workloads.workload import Workload
from tests.virtual_time.driver.world import SECOND, now

from tenure.sim import linearizability
from tenure.sim.history import Operation


def as_text(value):
    return value.decode() if isinstance(value, bytes) else value


class Registers(Workload):
    """Reads and writes are linearizable."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.history = []
        self.last_read = {}

    def choose_key(self, client) -> str:
        """The keys change every few seconds, which keeps the checker's search small."""
        period = now() // (8 * SECOND)
        if client.random.random() < 0.2:
            period -= 1
        return f"register {period} {client.random.randrange(2)}"

    async def step(self, client) -> None:
        key = self.choose_key(client)
        old, new = self.last_read.get(key), b"%d" % client.random.randrange(10**12)
        # The operation and its value as the checker knows them, and the method with its arguments.
        op, value, method, arguments = client.random.choice(
            [
                *[("get", None, "get", [])] * 5,
                ("set", as_text(new), "set", [new]),
                ("cas", (as_text(old), as_text(new)), "compare_and_set", [old, new]),
                ("incr", None, "increment", []),
                ("del", None, "delete", []),
            ]
        )
        call = client.new_call(f"{method} {key}")
        self.history.append((client.name, op, key, value, call))
        await client.perform(call, getattr(client.api, method), key, *arguments)
        if op == "get":
            self.last_read[key] = call.value

    def check(self, api) -> None:
        operations = []
        for client, op, key, value, call in self.history:
            if call.began is not None and (call.ok or op != "get"):
                output = None if op == "set" else as_text(call.value)
                operations.append(Operation(client, op, key, value, output, call.began, call.ended, call.status))
        report = linearizability.check(operations, max_steps=500_000)
        counts["keys that the linearizability checker gave up"] += len(report.undecided_keys)
        if report.verdict is linearizability.Verdict.VIOLATION:
            violation("the history is not linearizable", report.violation.render())


class BoundedAges(Workload):
    """`max_age` bounds the staleness of a read, and a member never returns to an older state."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.values = [0]  # the counter's values, in the order in which clients first saw them
        self.seen_at = [0]
        self.newest_by_reader = collections.Counter()

    def newest_value_at(self, time_ns: float) -> int:
        return self.values[max(0, bisect.bisect(self.seen_at, time_ns) - 1)]

    async def step(self, client) -> None:
        machine = client.machine
        # A member keeps its promise across restarts, but a remote client does not.
        reader = (machine.number, machine.node.process if machine.member_id is None else 0)
        seen_before = self.newest_by_reader[reader]
        max_age = client.random.choice([None, None, 0, 0.05, 0.3, 2, 1e9])
        if max_age is None:
            call = await client.call("increment", "counter")
        else:
            call = await client.call("get", "counter", max_age=max_age)
        if not call.ok:
            return
        value = int(call.value or 0)
        required = self.newest_value_at(call.began - (max_age or 0) * SECOND)
        if value < required:
            violation("a value is older than max_age", f"{value} < {required}, with max_age={max_age}")
        if value < seen_before:
            violation("a member went back in time", f"{value} < {seen_before} on node {machine.number}")
        self.newest_by_reader[reader] = max(self.newest_by_reader[reader], value)
        if value > self.values[-1]:
            self.values.append(value)
            self.seen_at.append(now())


class Expiries(Workload):
    """A key expires neither early nor much too late, and stays expired once any client has seen that."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.writes = []
        self.seen_expired_at = {}

    async def step(self, client) -> None:
        if not self.writes or client.random.random() < 0.15:
            key, ttl_s = b"expiring " + client.new_token(), client.random.choice([0.1, 0.5, 2, 6])
            write = await client.call("set", key, b"value", ex=ttl_s)
            if write.ok:
                self.writes.append((key, ttl_s, write))
        else:
            candidates = self.writes[-4:] if client.random.random() < 0.9 else self.writes
            key, ttl_s, write = client.random.choice(candidates)
            read = await client.call("get", key)
            if read.ok:
                self.check_read(key, ttl_s, write, read)

    def check_read(self, key: bytes, ttl_s: float, write, read) -> None:
        """The margins allow for the clocks' drift."""
        if read.value is None:
            self.seen_expired_at.setdefault(key, read.ended)
            age_s = (read.ended - write.began) / SECOND
            if age_s < 0.85 * ttl_s - 0.02:
                violation("a key expired early", f"{key} after {age_s} of {ttl_s} s")
        elif self.seen_expired_at.get(key, read.began) < read.began:
            violation("an expired key came back", f"{key} was gone at {self.seen_expired_at[key] / SECOND} s")
        elif read.began - max(write.ended, self.cluster.calm_at) > (1.2 * ttl_s + 1) * SECOND:
            violation("a key outlives its TTL", key)
