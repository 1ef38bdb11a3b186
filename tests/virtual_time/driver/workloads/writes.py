"""Workloads that check that writes are atomic, and take effect once."""

import asyncio
import collections
import zlib

from tests.virtual_time.driver.findings import violation
from tests.virtual_time.driver.workloads.workload import Workload, check_effects, split_tokens


class Appends(Workload):
    """Each write takes effect at most once, and gets its own reply."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.calls = collections.defaultdict(dict)  # by key and token

    async def step(self, client) -> None:
        key, token = f"{type(self).__name__} {client.random.randrange(4)}", client.new_token()
        call = self.calls[key][token] = client.new_call(f"append {token}")
        await client.perform(call, client.api.append, key, token)

    def acknowledged_so_far(self) -> Appends:
        """Return a copy whose `check` requires only the writes that have succeeded by now."""
        copy = Appends(self.cluster)
        for key, calls in self.calls.items():
            copy.calls[key] = {token: call for token, call in calls.items() if call.ok}
        return copy

    def check(self, api) -> None:
        for key, calls in self.calls.items():
            value = api.get(key, b"")
            check_effects("append", calls, split_tokens(value))
            for token, call in calls.items():
                if call.ok and not value[: call.value].endswith(token):
                    violation("a write got the wrong reply", f"{token.strip()}: {call.value}", subject="append")


class Bursts(Appends):
    """The same, with many calls of one event loop at once."""

    async def step(self, client) -> None:
        if client.is_async and client.random.random() < 0.15:
            await asyncio.gather(*[Appends.step(self, client) for _ in range(12)])


def with_checksum(body: bytes) -> bytes:
    return b"%08x" % zlib.crc32(body) + body


class LargeValues(Workload):
    """Large values arrive intact. They make messages and snapshots span many packets."""

    async def step(self, client) -> None:
        key = f"large {client.random.randrange(24)}"
        if client.random.random() < 0.5:
            repetitions = int(10 ** client.random.uniform(1, 3.7))
            await client.call("set", key, with_checksum(client.new_token() * repetitions))
        else:
            read = await client.call("get", key)
            if read.value and read.value != with_checksum(read.value[8:]):
                violation("a value is damaged", key)


class Bank(Workload):
    """Transactions are atomic and serializable, and take effect once."""

    ACCOUNTS = tuple(b"{bank}/account/%d" % number for number in range(4))
    RECEIPTS = b"{bank}/receipt/"

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.transfers = {}

    async def step(self, client) -> None:
        if client.random.random() < 0.5:
            await self.transfer(client)
        else:
            await self.audit(client)

    async def transfer(self, client) -> None:
        token = client.new_token()
        source, target = client.random.sample(self.ACCOUNTS, 2)

        def move_one(transaction) -> None:
            call.attempts += 1
            transaction[source] = b"%d" % (int(transaction.get(source, 0)) - 1)
            transaction[target] = b"%d" % (int(transaction.get(target, 0)) + 1)
            transaction[self.RECEIPTS + token] = transaction.get(self.RECEIPTS + token, b"") + token

        call = self.transfers[token] = client.new_call(f"run {token}")
        await client.perform(call, client.api.run, move_one)

    async def audit(self, client) -> None:
        def read_balances(transaction) -> list:
            return [transaction.get(account) for account in self.ACCOUNTS]

        if not client.is_async and client.random.random() < 0.4:
            call = await client.call("run", read_balances)
        else:
            call = await client.call("get_many", list(self.ACCOUNTS), max_age=client.random.choice([None, 0.2, 5]))
        if call.ok and sum(int(balance or 0) for balance in call.value) != 0:
            violation("a read sees part of a transaction", call.value)

    def check(self, api) -> None:
        receipts = b"".join(value for _, value in api.items(self.RECEIPTS))
        check_effects("transaction", self.transfers, split_tokens(receipts))
