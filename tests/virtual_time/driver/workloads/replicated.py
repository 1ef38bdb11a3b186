"""The workloads of a replicated class."""

from tests.virtual_time.driver.findings import violation
from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.workloads.workload import Workload, check_effects


class Commands(Workload):
    """A replicated class runs each command once, rolls a failed one back, and its reads are current."""

    deployments = ("class",)

    def __init__(self, cluster, failure_chance: float | None = None) -> None:
        super().__init__(cluster)
        self.failure_chance = cluster.random.choice([0, 0, 0.02]) if failure_chance is None else failure_chance
        self.calls = {}  # by token
        self.failing_tokens = set()
        self.longest_seen = 0

    async def step(self, client) -> None:
        def call_command(*arguments, timeout):
            replicated = client.blocking_api.with_timeout(timeout)
            return (replicated.aio if client.is_async else replicated).call(*arguments)

        token, draw, required = client.new_token(), client.random.random(), self.longest_seen
        if draw < self.failure_chance:
            self.failing_tokens.add(token)
            call = await client.perform(
                client.new_call(f"add_and_fail {token}"), call_command, Ledger.add_and_fail, token
            )
        elif draw < 0.5:
            call = self.calls[token] = client.new_call(f"add {token}")
            await client.perform(call, call_command, Ledger.add, token, bytes(client.random.choice([0, 0, 5000])))
        else:
            call = await client.call("read", lambda ledger: len(ledger.entries))
        if call.ok:
            if call.value < required:
                violation("a replicated class gave a stale result", f"{call.name}: {call.value} < {required}")
            self.longest_seen = max(self.longest_seen, call.value)

    def acknowledged_so_far(self) -> Commands:
        """Return a copy whose `check` requires only the commands that have succeeded by now."""
        copy = Commands(self.cluster, self.failure_chance)
        copy.calls = {token: call for token, call in self.calls.items() if call.ok}
        return copy

    def check(self, api) -> None:
        entries = api.read(lambda ledger: list(ledger.entries))
        check_effects("command", self.calls, entries)
        if remaining := self.failing_tokens.intersection(entries):
            violation("a failed command was not rolled back", remaining)
        for token, call in self.calls.items():
            if call.ok and entries[call.value - 1 : call.value] != [token]:
                violation("a write got the wrong reply", f"{token}: {call.value}", subject="command")


class Differences(Commands):
    """Members that have come to differ are made equal again, and their repairs lose no call."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.ways = cluster.random.sample(["stamp", "single_out", "scribble"], cluster.random.choice([1, 1, 2, 3]))
        self.chance = cluster.random.choice([0.02, 0.1, 0.3])
        cluster.may_differ = True

    async def step(self, client) -> None:
        def call_command(*arguments, timeout):
            replicated = client.blocking_api.with_timeout(timeout)
            return (replicated.aio if client.is_async else replicated).call(*arguments)

        way = client.random.choice(self.ways) if client.random.random() < self.chance else None
        if way == "stamp":
            await client.perform(client.new_call(way), call_command, Ledger.stamp)
        elif way == "single_out":
            nodes = client.random.sample(range(1, 6), client.random.choice([1, 2]))
            await client.perform(client.new_call(way), call_command, Ledger.single_out, *nodes)
        elif way == "scribble":
            await client.call("read", Ledger.scribble)
        else:
            await super().step(client)

    def check(self, api) -> None:
        api.call(Ledger.single_out)  # the members are compared only after a call
        super().check(api)
