"""Workloads for transactions over groups. Together they check what strict serializability promises."""

import io
import itertools
from pathlib import Path

from tests.virtual_time.driver.findings import counts, note, violation
from tests.virtual_time.driver.machine import CLUSTER_NAME, OPEN_ERRORS, host_of
from tests.virtual_time.driver.served import GROUPS
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS, Workload, check_effects, split_tokens
from tests.virtual_time.driver.world import current_node, wait_until

from tenure._api.codec import pin
from tenure._api.groups import SLOTS, slot_of
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.engine._runtime.resolver import PREFIXES, records_of
from tenure.migration import backup
from tenure.migration.report import MigrationError


def key_in(group: int, stem: str) -> bytes:
    keys = (f"{stem}{number}".encode() for number in itertools.count())
    return next(key for key in keys if slot_of(key) * GROUPS // SLOTS == group)


async def listing(client, api, prefix: bytes, **bounds):
    """Return a call whose value is a dictionary of the keys with `prefix`."""

    async def fetch(**options):
        return {key: value async for key, value in api.items(prefix, **bounds, **options)}

    def fetch_blocking(**options):
        return dict(api.items(prefix, **bounds, **options))

    return await client.perform(client.new_call("items"), fetch if client.is_async else fetch_blocking)


async def read_together(client, prefix: bytes, keys) -> list | None:
    """Read `keys`, which are all the keys with `prefix`, in one of the ways that promise one instant."""
    match client.random.randrange(4):
        case 0:
            call = await client.call("get_many", list(keys))
        case 1:
            call = await client.call("run", lambda transaction: [transaction.get(key) for key in keys])
        case 2:
            call = await client.call("run", lambda transaction: dict(transaction.items(prefix)))
        case _:
            call = await listing(client, client.api, prefix)
    if not call.ok:
        return None
    counts["audits over groups"] += 1
    return list(map(call.value.get, keys)) if isinstance(call.value, dict) else call.value


class CrossGroupWorkload(Workload):
    deployments = WITH_SEVERAL_GROUPS

    async def step(self, client) -> None:
        await self.act(client)
        await client.sleep(4 * self.cluster.mean_pause_s())  # these calls cost several times the usual processor time

    async def act(self, client) -> None:
        raise NotImplementedError

    def check(self, api) -> None:
        """The groups must resolve all parts, and then forget all decisions."""

        (machine,) = (machine for machine in self.cluster.members if machine.api is api)

        def leftovers() -> list:
            states = [pin(group.state_machine.view) for group in machine.engine.groups]
            records = [prefix for state in states for prefix in PREFIXES for _ in records_of(state, prefix)]
            return records + [b"claim" for state in states if state.has_claims()]

        if not wait_until(lambda: not leftovers(), 30):
            violation("a transaction over groups leaves something behind", set(leftovers()))


class Transfers(CrossGroupWorkload):
    """A bank whose accounts are in all groups. Transfers are atomic and take effect once, and every audit adds up.

    With all groups in one engine, the audits include backups, which are made during the faults and restored at the end.
    """

    ACCOUNTS = tuple(key_in(number % GROUPS, f"accounts/{number}-") for number in range(6))
    RECEIPTS = b"receipts/"

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.transfers = {}
        self.backups = []

    async def act(self, client) -> None:
        if not client.is_async and client.random.random() < 0.04 and self.cluster.deployment == "groups":
            self.back_up(client.machine.engine)
        elif client.random.random() < 0.6:
            await self.transfer(client, self.ACCOUNTS)
        elif (balances := await read_together(client, b"accounts/", self.ACCOUNTS)) is not None:
            self.audit(balances)

    def audit(self, balances) -> None:
        if sum(int(balance or 0) for balance in balances) != 0:
            violation("a read sees part of a transaction", balances)

    def back_up(self, engine) -> None:
        try:
            backup.take_backup(engine, 2).write(file := io.BytesIO())
        except (MigrationError, *OPEN_ERRORS) as error:
            note(f"a backup fails: {error!r}")
        else:
            self.backups.append(file.getvalue())

    def audit_backup(self, number: int) -> None:
        """Restore a backup as a store with one member."""
        file, directory = Path(f"/dev/shm/{number}.backup"), Path(f"/dev/shm/restored-{number}")
        file.write_bytes(self.backups[number])
        backup.restore(file, directory, cluster=None, member_id=1, voters=[1])
        member = {"member_id": 1, "members": {1: f"{host_of(current_node())}:7301"}, "groups": GROUPS}
        with NativeEngine(KeyValueMachine(), directory=directory, cluster_id=CLUSTER_NAME, **member) as engine:
            self.audit(ShardedCoordinator.over(engine).kv.get_many(list(self.ACCOUNTS)))
        counts["backups audited"] += 1

    async def transfer(self, client, accounts) -> None:
        token, (source, target, witness) = client.new_token(), client.random.sample(accounts, 3)
        has_witness = client.random.random() < 0.3  # a key that is only read needs the long form of the commit

        def move_one(transaction) -> None:
            call.attempts += 1
            transaction.increment(source, -1)
            transaction.increment(target)
            transaction[self.RECEIPTS + token] = transaction.get(self.RECEIPTS + token, b"") + token
            if has_witness:
                transaction.get(witness)

        call = self.transfers[token] = client.new_call(f"run {token}")
        await client.perform(call, client.api.run, move_one)
        counts["transfers over groups"] += call.ok

    def check(self, api) -> None:
        super().check(api)
        self.audit(api.get_many(list(self.ACCOUNTS)))
        for number in self.cluster.random.sample(range(len(self.backups)), min(len(self.backups), 6)):
            self.audit_backup(number)
        receipts = b"".join(value for _, value in api.items(self.RECEIPTS))
        check_effects("transaction over groups", self.transfers, split_tokens(receipts))


class Branches(Transfers):
    """The same bank, but each client has accounts of its own. Only the audits, which list all of them, contend."""

    RECEIPTS = b"branch-receipts/"

    async def act(self, client) -> None:
        if client.random.random() < 0.7:
            await self.transfer(client, [key_in(group, f"branches/{client.name}/") for group in range(GROUPS)])
        elif (call := await listing(client, client.api, b"branches/")).ok:
            self.audit(call.value.values())

    def check(self, api) -> None:
        super().check(api)
        self.audit(value for _, value in api.items(b"branches/"))


class Twins(CrossGroupWorkload):
    """Counters in all groups change together. Once a call has seen a number, no read of any counter shows less."""

    COUNTERS = tuple(key_in(group, f"twins/{group}-") for group in range(GROUPS))
    MARKS = tuple(key_in(group, f"marks/{group}-") for group in range(GROUPS))

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.highest = 0

    async def act(self, client) -> None:
        await client.random.choice([self.count, self.count, self.read_one, self.read_one, self.mark])(client)

    async def count(self, client) -> None:
        def count_up(transaction) -> int:
            call.attempts += 1
            return max(transaction.increment(key) for key in self.COUNTERS)

        call = client.new_call("run")
        if (await client.perform(call, client.api.run, count_up)).ok:
            self.highest = max(self.highest, call.value)
        for _ in range(2):
            await self.read_one(client)

    async def read_one(self, client) -> None:
        key, earlier = client.random.choice(self.COUNTERS), self.highest
        group = client.blocking_api.of(key).aio if client.is_async else client.blocking_api.of(key)
        match client.random.randrange(5):
            case 0 if self.cluster.deployment == "groups":
                call = await client.perform(client.new_call("snapshot"), group.snapshot)
            case 0 if not client.is_async:  # over a connection, the read can fail too
                with client.new_call("snapshot") as call:
                    call.value = group.snapshot(timeout=call.timeout).get(key)
            case 1:
                call = await listing(client, group, b"", start=b"twins/")
            case 2:
                call = await client.perform(client.new_call("run"), group.run, lambda transaction: transaction.get(key))
            case _:
                call = await client.call("get", key)
        if call.ok:
            number = int((call.value.get(key) if hasattr(call.value, "get") else call.value) or 0)
            if number < earlier:
                violation("a read misses a transaction over groups", f"{call.name} of {key}: {number} after {earlier}")
            self.highest = max(self.highest, number)

    async def mark(self, client) -> None:
        match client.random.randrange(4):
            case 0:
                await client.call("set_many", dict.fromkeys(self.MARKS, client.new_token()))
            case 1:
                if (await client.call("delete", *self.MARKS)).value not in {None, 0, GROUPS}:
                    violation("a read sees part of a transaction", "the count of a delete")
            case _:
                if len(set(marks := await read_together(client, b"marks/", self.MARKS) or ())) > 1:
                    violation("a read sees part of a transaction", marks)


class Duties(CrossGroupWorkload):
    """A client takes a seat only if all are empty. Each seat is in another group, so this invites write skew."""

    SEATS = tuple(key_in(group, f"seats/{group}-") for group in range(GROUPS))

    async def act(self, client) -> None:
        seat, lists = client.random.choice(self.SEATS), client.random.random() < 0.5

        def change_seats(transaction) -> None:
            call.attempts += 1
            taken = list(transaction.keys("seats/")) if lists else [key for key in self.SEATS if key in transaction]
            if len(taken) > 1:
                violation("transactions over groups are not serializable", taken)
            if taken:
                transaction.delete(taken[0])
            else:
                transaction[seat] = b""

        call = client.new_call("run")
        await client.perform(call, client.api.run, change_seats)
