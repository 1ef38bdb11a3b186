"""Workloads for watches, snapshots and settings whose keys are in several groups."""

import contextlib
import dataclasses
import json
from typing import NamedTuple

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.clients import result_of
from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.served import GROUPS
from tests.virtual_time.driver.workloads.cross_group import key_in
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS, Workload
from tests.virtual_time.driver.world import SECOND, now, wait_until

from tenure import errors

PREFIX = b"mirrored/"


class Mirror(NamedTuple):
    """A copy of the keys, with its cursor as JSON. It never changes, so any client can resume it, on any machine."""

    copy: dict
    cursor: str
    taken_at: int  # when its snapshot began

    def after(self, change) -> Mirror:
        copy = dict(self.copy)
        if change.value is None:
            copy.pop(change.key, None)
        else:
            copy[change.key] = change.value
        if change.key in Mirrors.ACCOUNTS:
            before = self.copy.get(change.key, b"[0, 0]")
            if json.loads(change.value)[1] != json.loads(before)[1] + 1:
                violation("a watch skips or repeats a change", f"{change} after {before}")
        return self._replace(copy=copy, cursor=json.dumps(change.place))


class Mirrors(Workload):
    """A copy that is built from a snapshot and a watch, and resumed from its cursors, ends up equal to the store.

    Each account holds its balance and the number of its changes. The other keys come and go.
    """

    deployments = WITH_SEVERAL_GROUPS
    ACCOUNTS = tuple(key_in(number % GROUPS, f"mirrored/account-{number}-") for number in range(6))
    VISITORS = tuple(key_in(group, f"mirrored/visitor-{group}-") for group in range(GROUPS))
    KEPT = 5

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.mirrors: list[Mirror] = []

    async def step(self, client) -> None:
        chance = client.random.random()
        if chance < 0.3:
            await self.transfer(client)
        elif chance < 0.4:
            await client.call("set", client.random.choice(self.VISITORS), client.new_token())
        elif chance < 0.5:
            await client.call("delete", client.random.choice(self.VISITORS))
        elif chance < 0.65 or not self.mirrors:
            await self.take_snapshot(client)
        else:
            await self.resume(client, client.random.choice(self.mirrors))
        await client.sleep(2 * self.cluster.mean_pause_s())  # these calls cost several times the usual processor time

    def keep(self, mirror: Mirror) -> None:
        self.mirrors.append(mirror)
        if len(self.mirrors) > self.KEPT:
            del self.mirrors[self.cluster.random.randrange(self.KEPT)]

    async def transfer(self, client) -> None:
        accounts = client.random.sample(self.ACCOUNTS, 2)

        def move_one(transaction) -> None:
            call.attempts += 1
            for key, amount in zip(accounts, (1, -1), strict=True):
                balance, changes = transaction.json.get(key, [0, 0])
                transaction.json[key] = [balance + amount, changes + 1]

        call = client.new_call("run")
        await client.perform(call, client.api.run, move_one)

    async def take_snapshot(self, client) -> None:
        began, is_version_first = now(), client.random.random() < 0.3

        def read(view) -> tuple[dict, int]:
            version = view.version if is_version_first else None
            return dict(view.items(PREFIX)), version or view.version

        if client.random.random() < 0.3 or (client.is_async and self.cluster.deployment == "served"):
            call = await client.call("run", read)
        else:
            timeout = client.random.choice([2, 10])
            call = client.new_call("snapshot", 3 * timeout)  # over a connection, each read has the timeout
            with call, await result_of(client.api.snapshot(timeout=timeout)) as snapshot:
                call.value = read(snapshot)
        if call.ok:
            copy, version = call.value
            if sum(json.loads(copy[key])[0] for key in self.ACCOUNTS if key in copy) != 0:
                violation("a read sees part of a transaction", copy)
            self.keep(Mirror(copy, json.dumps(version), began))
            counts["snapshots over groups"] += 1

    async def resume(self, client, mirror: Mirror) -> None:
        seconds, wanted = client.random.choice([0.05, 0.5, 4]), client.random.choice([1, 3, 1000])
        end = now() + seconds * SECOND
        with client.new_call("watch", 2 * seconds) as call:
            watch = client.api.watch(PREFIX, after=json.loads(mirror.cursor))
            with contextlib.closing(watch), contextlib.suppress(errors.Timeout):
                while (wanted := wanted - 1) >= 0 and now() < end:
                    mirror = mirror.after(await result_of(watch.next(timeout=max(0, end - now()) / SECOND)))
                    counts["changes mirrored"] += 1
            self.keep(mirror._replace(cursor=json.dumps(watch.place)) if client.random.random() < 0.5 else mirror)
        if isinstance(call.error, errors.Compacted):
            self.give_up(mirror)

    def give_up(self, mirror: Mirror) -> None:
        counts["mirrors that fell behind"] += 1
        self.mirrors = [other for other in self.mirrors if other.taken_at != mirror.taken_at]
        if mirror.taken_at > self.cluster.calm_at:
            violation("a fresh cursor is refused", mirror.cursor)

    def check(self, api) -> None:
        stored = dict(api.items(PREFIX))
        for mirror in list(self.mirrors):
            self.check_mirror(api, mirror, stored)

    def check_mirror(self, api, mirror: Mirror, stored: dict) -> None:
        try:
            with api.watch(PREFIX, after=json.loads(mirror.cursor)) as watch:
                while True:
                    mirror = mirror.after(watch.next(timeout=1))
        except errors.Compacted:
            self.give_up(mirror)
        except errors.Timeout:
            counts["mirrors compared"] += 1
            if mirror.copy != stored:
                violation("a mirror differs from the store", f"{mirror.copy} instead of {stored}")


def check_triplets(instance) -> None:
    if len(set(dataclasses.astuple(instance))) > 1:
        violation("settings show half of a transaction", instance)


class Triplets(Workload):
    """Three settings in three groups change together. Each instance of their model has three equal values."""

    deployments = WITH_SEVERAL_GROUPS
    KEYS = tuple(key_in(group, f"triplets/field_{group}_") for group in range(GROUPS))
    Model = dataclasses.make_dataclass(
        "Model",
        [(key.decode().partition("/")[2], int, 0) for key in KEYS],
        namespace={"__post_init__": check_triplets},
    )

    def prepare(self, machine) -> None:
        machine.triplets = machine.api.settings("triplets/", self.Model)

    async def step(self, client) -> None:
        def count_up(transaction) -> None:
            call.attempts += 1
            for key in self.KEYS:
                transaction.increment(key)

        if client.random.random() < 0.4:
            call = client.new_call("run")
            counts["changes of triplets"] += (await client.perform(call, client.api.run, count_up)).ok
        await client.sleep(2 * self.cluster.mean_pause_s())

    def check(self, api) -> None:
        stored, name = int(api.get(self.KEYS[0], b"0")), dataclasses.fields(self.Model)[0].name

        def check_on(machine) -> None:
            if not wait_until(lambda: getattr(machine.triplets, name) == stored, 10):
                violation("a setting stays stale", f"node {machine.number}: {machine.triplets} instead of {stored}")

        for machine in self.cluster.machines:
            threads.run_on(machine.number, check_on, machine)
