"""Workloads for what the leader ties to a lock: commits that require it, tickets, and ephemeral keys."""

from dataclasses import dataclass

from tests.virtual_time.driver.clients import result_of
from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.workloads.locks import Locks
from tests.virtual_time.driver.world import SECOND, now

from tenure import Config, errors
from tenure._api.versions import group_versions

# These holders make calls, so a waiter can spend its whole timeout in the queue, and meet an election only at the end.
# A gentle run expects a call of ten seconds to outlast an election, so the waits are shorter.
WAITS_S = (0.05, 0.5, 2, 5, 5)


def own_version(made: int) -> int:
    """Return the version of the one group that a commit has written, which can be compared with a token."""
    return max(group_versions(made), default=made)


async def try_acquire(client, lock, name: str) -> bool:
    return (await client.perform(client.new_call(f"acquire {name}", client.random.choice(WAITS_S)), lock.acquire)).ok


class FencedCommits(Locks):
    """No commit that requires a lock succeeds after another client has acquired that lock.

    A token is the version of its acquisition, so the versions of the commits show their order in the log.
    """

    name = "{fenced}"

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.tokens = set()
        self.commits = []  # pairs of the required token and the commit's version
        self.revoke_chance = cluster.random.choice([0, 0.2])

    async def step(self, client) -> None:
        lock = client.api.lock(self.name, ttl=self.ttl_s)
        if self.tokens and client.random.random() < self.revoke_chance:
            await client.perform(client.new_call("revoke"), lock.revoke, max(self.tokens), force=True)
        if await try_acquire(client, lock, self.name):
            await self.hold_and_release(client, lock)

    async def hold(self, client, holder) -> None:
        """Keep committing without looking at `lost`, as a holder does that was paused just after looking."""
        self.tokens.add(holder.token)
        attempts = []

        def write(transaction) -> None:
            attempts.append(transaction)
            transaction.require(holder)
            transaction[self.name] = b"%d" % holder.token

        for _ in range(client.random.choice([1, 3, 10])):
            await client.sleep(client.random.choice([0.001, 0.02, 0.2]))
            if not (await client.call("run", write)).ok:
                return
            self.commits.append((holder.token, own_version(attempts[-1].made)))
            counts["fenced commits"] += 1

    def check(self, api) -> None:
        for token, version in self.commits:
            if successors := [other for other in self.tokens if token < other < version]:
                violation("a former holder has committed", f"token {token} at version {version}, after {successors}")
        super().check(api)


class Tickets(FencedCommits):
    """A detached lock can be used on every machine, but not after another client has acquired the lock.

    Clients keep presenting earlier tickets. A renewal has no version, so it is judged by when it began.
    """

    name = "{ticket}"

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.tickets = []  # pairs of a token and its ticket, oldest first

    async def step(self, client) -> None:
        lock = client.api.lock(self.name, ttl=self.ttl_s)
        if not self.tickets or client.random.random() < 0.3:
            await self.acquire_and_detach(client, lock)
        else:
            use = client.random.choice([self.commit, self.commit, self.renew, self.release])
            await use(client, lock, *client.random.choice(self.tickets[-3:]))

    async def acquire_and_detach(self, client, lock) -> None:
        if await try_acquire(client, lock, self.name):
            self.tokens.add(lock.token)
            try:
                self.tickets.append((lock.token, lock.detach()))
            except errors.LockNotHeld:
                with client.new_call(f"release {self.name}", 3):
                    await result_of(lock.release())

    async def commit(self, client, lock, token: int, ticket: str) -> None:
        attempts = []

        def write(transaction) -> None:
            attempts.append(transaction)
            transaction.require(lock, ticket)
            transaction[self.name] = b"%d" % token

        if (await client.call("run", write)).ok:
            self.commits.append((token, own_version(attempts[-1].made)))
            counts["commits with a ticket"] += 1

    async def renew(self, client, lock, token: int, ticket: str) -> None:
        newest = max(self.tokens)
        if (await client.perform(client.new_call("renew"), lock.renew, ticket)).ok and token < newest:
            violation("a stale ticket was renewed", f"token {token}, after {newest}")

    async def release(self, client, lock, token: int, ticket: str) -> None:
        with client.new_call(f"release {self.name}", Config().call_timeout_s):
            await result_of(lock.release(ticket))


@dataclass
class Presence:
    """One attempt to hold the ephemeral key."""

    machine: object
    process: int
    first_seen: int | None = None  # a request that was left waiting can be granted after its caller has gone
    ended: int | None = None

    def notice_death(self) -> None:
        if self.ended is None and (self.machine.node.process != self.process or self.machine.api is None):
            self.ended = now()


class EphemeralKeys(Locks):
    """An ephemeral key has its holder's value, and outlives that holder by no more than its TTL and an election."""

    name = "presence"
    ELECTION_S = 3

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.presences = {}  # by the beginning of their values

    async def step(self, client) -> None:
        if client.random.random() < 0.6:
            await self.observe(client)
            return
        value = client.new_token()
        presence = self.presences[value] = Presence(client.machine, client.machine.node.process)
        key = client.api.ephemeral(self.name, value, ttl=self.ttl_s)
        if await try_acquire(client, key, self.name):
            await self.hold(client, key)
            if client.random.random() < 0.5:
                await client.perform(client.new_call("set"), key.set, value + b"draining")
            read = await client.call("get", self.name)
            if read.ok and self.tenancies.confirm(key) and not (read.value or b"").startswith(value):
                violation("an ephemeral key lacks its holder's value", f"{read.value} instead of {value}")
            presence.ended = now()
            with client.new_call(f"release {self.name}", 3):
                await result_of(key.release())
        presence.ended = presence.ended or now()

    async def observe(self, client) -> None:
        read = await client.call("get", self.name)
        if not read.ok or read.value is None:
            return
        counts["ephemeral keys seen"] += 1
        presence = self.presences[read.value.removesuffix(b"draining")]
        presence.first_seen = presence.first_seen or read.ended
        presence.notice_death()
        if presence.ended is not None:
            outlived_s = (read.began - max(presence.ended, presence.first_seen)) / SECOND
            if outlived_s > 1.2 * self.ttl_s + self.ELECTION_S:  # the factor allows for the clocks' drift
                violation("an ephemeral key outlives its holder", f"{read.value} by {outlived_s} s")

    def check(self, api) -> None:
        self.tenancies.check_capacity(1, self.name)
        if self.try_final_acquire(key := api.ephemeral(self.name, b"last")):
            key.release()
