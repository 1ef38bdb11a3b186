"""A workload for snapshots and listings over connections, whose states the members pin."""

import time

from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.workloads.workload import Workload
from tests.virtual_time.driver.world import SECOND

PREFIX = b"pinned/"
TAGGED = PREFIX + b"{one}/"
ACCOUNT_COUNT = 6


def balance_of(value: bytes | None) -> int:
    return int((value or b"0").rstrip(b"."))


class PinnedReaders(Workload):
    """A reader sees one state, without the keys that had expired before it began, whether or not its pin survives.

    There is one bank in a single group, and one over all groups. Sessions come and go between their accounts.
    """

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.sessions = {}  # the TTL and the write of each
        self.seen_expired_at = {}

    async def step(self, client) -> None:
        steps = [self.transfer, self.transfer, self.log_in, self.log_in, self.list_keys, self.audit_in_run]
        if not client.is_async:
            steps += [self.read_snapshot] * 2
        await client.random.choice(steps)(client, client.random.choice([PREFIX, TAGGED]))

    async def transfer(self, client, prefix: bytes) -> None:
        accounts = client.random.sample(range(ACCOUNT_COUNT), 2)
        padding = b"." * client.random.choice([0, 0, 4000])  # old values of this size soon cost a reader its pin

        def move_one(transaction) -> None:
            call.attempts += 1
            for number, amount in zip(accounts, (-1, 1), strict=True):
                key = b"%b%d/account" % (prefix, number)
                transaction[key] = b"%d%b" % (balance_of(transaction.get(key)) + amount, padding)

        call = client.new_call("run transfer")
        await client.perform(call, client.api.run, move_one)

    async def log_in(self, client, prefix: bytes) -> None:
        key = b"%b%d/session %b" % (prefix, client.random.randrange(ACCOUNT_COUNT), client.new_token())
        ttl_s = client.random.choice([0.05, 0.2, 0.5, 3])
        if (write := await client.call("set", key, b"", ex=ttl_s)).ok:
            self.sessions[key] = ttl_s, write

    async def list_keys(self, client, prefix: bytes) -> None:
        pairs, reverse = {}, client.random.random() < 0.3
        with client.new_call("items", 60) as call:
            listing = client.api.items(prefix, reverse=reverse, timeout=10)
            if client.is_async:
                pairs = {key: value async for key, value in listing}
            else:
                for key, value in listing:
                    pairs[key] = value
                    await client.sleep(client.random.choice([0, 0, 0.1]))
        self.check_reader(call, prefix, pairs)

    async def audit_in_run(self, client, prefix: bytes) -> None:
        keys = [b"%b%d/account" % (prefix, number) for number in range(ACCOUNT_COUNT)]

        def audit(transaction) -> dict:
            call.attempts += 1
            return {key: transaction.get(key) for key in keys}

        call = client.new_call("run audit")
        await client.perform(call, client.api.run, audit)
        self.check_reader(call, prefix, call.value, has_all_sessions=False)

    async def read_snapshot(self, client, _: bytes) -> None:
        store = client.api.of(TAGGED) if self.cluster.deployment in ("groups", "served") else client.api
        keys = [b"%b%d/account" % (TAGGED, number) for number in range(ACCOUNT_COUNT)]
        pairs = {}
        with client.new_call("snapshot", 70) as call, store.snapshot(timeout=10) as snapshot:
            pairs[keys[0]] = snapshot.get(keys[0])
            time.sleep(client.random.choice([0, 0, 0, 0.3, 0.3, 1, 1, 11]))  # noqa: ASYNC251 - this client is a thread
            pairs |= zip(keys[1:3], snapshot.get_many(keys[1:3]), strict=True)
            pairs = dict(snapshot.items(TAGGED)) | pairs
            counts["snapshots that outlived a write"] += store.get(keys[0], timeout=10) != pairs[keys[0]]
        self.check_reader(call, TAGGED, pairs)

    def check_reader(self, call, prefix: bytes, pairs: dict, *, has_all_sessions: bool = True) -> None:
        if not call.ok:
            return
        counts["readers checked"] += 1
        if sum(balance_of(value) for key, value in pairs.items() if key.endswith(b"account")) != 0:
            violation("a reader mixes two states", {key: (value or b"")[:9] for key, value in pairs.items()})
        for key, (ttl_s, write) in self.sessions.copy().items():  # other threads add to it
            if key in pairs and self.had_expired(key, ttl_s, write, call):
                violation("a reader sees a key that had expired before it began", f"{key} in {call.name}")
            elif has_all_sessions and key not in pairs and key.startswith(prefix) and write.ended < call.began:
                self.seen_expired_at.setdefault(key, call.ended)

    def had_expired(self, key: bytes, ttl_s: float, write, read) -> bool:
        """The group's time may lag after a fault, so the TTL itself only counts while there has been none."""
        if self.seen_expired_at.get(key, read.began) < read.began:
            return True
        return self.cluster.is_time_exact() and read.began > write.ended + (ttl_s + 0.005) * SECOND
