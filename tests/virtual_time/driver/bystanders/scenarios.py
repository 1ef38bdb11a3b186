"""The scenarios. Most time a call alone, then start contenders, and time it again."""

import asyncio
import contextlib
import itertools
import random
import statistics
import time
from collections.abc import Callable

from tests.virtual_time.driver import world
from tests.virtual_time.driver.bystanders.scene import SAMPLES, Scene, compare, duration_s, median_of_all_s
from tests.virtual_time.driver.findings import counts, note, violation
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.served import GROUPS
from tests.virtual_time.driver.workloads.cross_group import key_in
from tests.virtual_time.driver.world import MILLISECOND

from tenure import errors
from tenure.engine import State

ATTEMPT_S = 0.15  # of a contender. It is far longer than any call, so a bystander that waits for a turn stands out
MAX_HELD_SHARE = 0.35


def keys_in(groups: list[int], stem: str) -> list[bytes]:
    return [key_in(group, f"{stem}/{group}-") for group in groups]


def count_up(keys: list[bytes], attempt_s: float = 0) -> Callable:
    def increment_all(transaction) -> None:
        for key in keys:
            transaction.increment(key)
        time.sleep(attempt_s)

    return increment_all


def start_contenders(scene: Scene, keys: list[bytes]) -> None:
    for _ in range(4):
        machine = scene.any_machine()
        scene.repeat(machine, machine.api.run, count_up(keys, ATTEMPT_S))
    time.sleep(3 * ATTEMPT_S)


def time_beside_contenders(scene: Scene, machine, hot: list[bytes], call: Callable, prepare=lambda: None) -> None:
    alone_s = scene.median_s(machine, call, lambda: (scene.pause(0.02), prepare()))
    start_contenders(scene, hot)
    # A write makes a contender lose. Frequent writes would be contenders themselves, and cause exclusive turns.
    compare(call.__name__, alone_s, scene.median_s(machine, call, lambda: (scene.pause(4 * ATTEMPT_S), prepare())))


# ------------------------------------------------------------------------------------------------------- in any store


def plain_write(scene: Scene) -> None:
    """A plain write to a contended key passes ordinary turns."""
    machine, hot = scene.any_machine(), keys_in(scene.choose_groups(), "hot")

    def increment() -> None:
        machine.api.increment(hot[0])

    time_beside_contenders(scene, machine, hot, increment)


def compare_and_set(scene: Scene) -> None:
    """The time includes all attempts, since one that waits for a turn finds another value."""
    machine, hot = scene.any_machine(), keys_in(scene.choose_groups(), "hot")

    def swap() -> None:
        for _ in range(10):
            if machine.api.compare_and_set(hot[0], seen := machine.api.get(hot[0]), b"%d" % (int(seen or 0) + 1)):
                return

    time_beside_contenders(scene, machine, hot, swap)


def transaction_on_other_keys(scene: Scene) -> None:
    """The bystander conflicts too, and so needs turns of its own. After three conflicts, those are exclusive."""
    machine, groups, conflicts = scene.any_machine(), scene.choose_groups(), scene.random.choice([1, 3])
    own = keys_in(groups, "own")

    def run_with_conflicts() -> None:
        attempts = itertools.count()

        def lose_at_first(transaction) -> None:
            count_up(own)(transaction)
            if next(attempts) < conflicts:
                machine.api.increment(own[0])

        machine.api.run(lose_at_first)

    time_beside_contenders(scene, machine, keys_in(groups, "hot"), run_with_conflicts)


def block_after_a_conflict(scene: Scene) -> None:
    """A thread gives up a contended key after a conflict. Its next block, on other keys, inherits no turn."""
    machine, groups = scene.any_machine(), scene.choose_groups()
    hot, own = keys_in(groups, "hot"), keys_in(groups, "own")

    def conflict() -> None:
        with contextlib.suppress(errors.Conflict), machine.api.transaction() as transaction:
            count_up(hot)(transaction)
            machine.api.increment(hot[0])

    def unrelated_block() -> None:
        with machine.api.transaction() as transaction:
            count_up(own)(transaction)

    time_beside_contenders(scene, machine, hot, unrelated_block, conflict)


def limit_on_the_same_link(scene: Scene) -> None:
    """While one task's write waits for an exclusive turn, the other tasks of its event loop go on."""
    api, hot, machine = scene.remote.api.aio, keys_in(scene.choose_groups(), "hot"), scene.any_machine()
    name, other = b"{%s}limit" % hot[0], b"{%s}other" % hot[0]
    bystanders = {"limit": lambda: api.limit(name, 10**6, per=60, exact=True), "set": lambda: api.set(other, b"")}

    async def beside_a_waiting_write(call: Callable) -> float:
        while True:
            write = asyncio.ensure_future(api.increment(hot[0]))
            if (await asyncio.wait([write], timeout=ATTEMPT_S / 2))[1]:
                took_s = await duration_s(call())
                await write
                return took_s
            await asyncio.sleep(ATTEMPT_S / 2)

    async def measure() -> None:
        bystander, call = scene.random.choice(list(bystanders.items()))
        alone_s = statistics.median([await duration_s(call()) for _ in range(SAMPLES)])
        scene.repeat(machine, machine.api.run, count_up(hot, 2 * ATTEMPT_S))
        compare(bystander, alone_s, statistics.median([await beside_a_waiting_write(call) for _ in range(5)]))

    scene.call(scene.remote, asyncio.run, measure())


def run_that_cannot_win(scene: Scene) -> None:
    """It is slower than the longest turn, or changes its own key. It starts over after each timeout."""
    writer, loser, hot = scene.any_machine(), scene.any_machine(), keys_in(scene.choose_groups(), "hot")
    is_slow, timeout_s = scene.random.random() < 0.5, scene.random.choice([10, 100])

    def lose(transaction) -> None:
        count_up(hot, 2.5 if is_slow else ATTEMPT_S)(transaction)
        if not is_slow:
            loser.api.increment(hot[0])

    def write() -> None:
        if is_slow:  # its turns never become exclusive, so only transactions wait for them
            writer.api.run(count_up(hot[:1]))
        else:
            writer.api.increment(hot[0])

    def held_share() -> float:
        began, held_s = world.seconds(), 0.0
        while (now := world.seconds()) < began + 40:
            write()
            held_s += max(0, world.seconds() - now - 2 * alone_s)
            time.sleep(0.1)
        return held_s / (now - began)

    alone_s = scene.median_s(writer, write, lambda: None)
    scene.repeat(loser, lambda: loser.api.run(lose, timeout=timeout_s))
    share = scene.call(writer, held_share)
    note(details := f"a writer waits for {share:.0%} of the time; slow: {is_slow}, timeout: {timeout_s} s")
    counts["bystanders timed"] += 1
    if share > MAX_HELD_SHARE:
        violation("a transaction that cannot win holds back writers", details)


# ------------------------------------------------------------------------------------------------ with several groups


def popular_key(scene: Scene) -> None:
    """Blind writes that share one key take no longer than those that share none, whichever group has that key."""
    machine, (shared, other) = scene.any_machine(), scene.random.sample(range(GROUPS), 2)
    pages = [key_in(other, f"page/{number}-") for number in range(20)]

    async def delete_pages(indexes: list[bytes]) -> float:
        rounds = [await median_of_all_s(list(map(machine.api.aio.delete, indexes, pages))) for _ in range(3)]
        return statistics.median(rounds)

    indexes = [key_in(shared, f"index/{number}-") for number in range(len(pages))]
    alone_s = scene.call(machine, asyncio.run, delete_pages(indexes))
    compare("delete", alone_s, scene.call(machine, asyncio.run, delete_pages(indexes[:1] * len(pages))))


def overlapping_transactions(scene: Scene) -> None:
    """Every transaction of a burst commits in time, although their turns have different names."""
    keys = [key_in(number % GROUPS, f"counter/{number}-") for number in range(6)]
    hot = scene.random.choice(keys)
    shapes = [
        lambda number: scene.random.sample(keys, 3),
        lambda number: [hot, key_in(number % GROUPS, f"account/{number}-")],
    ]
    machine, keys_of = scene.any_machine(), scene.random.choice(shapes)

    async def commit_all() -> float:
        return await median_of_all_s([machine.api.aio.run(increment_all(keys_of(number))) for number in range(12)])

    def increment_all(chosen: list[bytes]) -> Callable:
        return lambda transaction: list(map(transaction.increment, chosen))

    note(f"half of the transactions take {scene.call(machine, asyncio.run, commit_all()):.3f} s or less")


def read_of_many_keys(scene: Scene) -> None:
    """`get_many` ends although one or another of its keys is always claimed."""
    world.set_latencies(link_ns=15 * MILLISECOND, sync_ns=MILLISECOND)  # slow tellers cost less processor time
    accounts = [keys_in([0, 1, 2], f"account/{teller}") for teller in range(12)]
    for keys in accounts:
        machine = scene.any_machine()
        scene.repeat(machine, machine.api.set_many, dict.fromkeys(keys, b""))
        scene.pause(0.02)
    reader = scene.any_machine()
    scene.call(reader, lambda: reader.api.get_many([*itertools.chain(*accounts)], timeout=5))


def group_that_is_down(scene: Scene) -> None:
    """Writes that fail because one group is down leave their keys in the other groups alone."""
    writer, reader = scene.any_machine(), scene.any_machine()
    down, *healthy = groups = scene.random.sample(range(GROUPS), scene.random.choice([2, 3]))
    values, (key,) = dict.fromkeys(keys_in(groups, "user"), b""), keys_in(healthy[:1], "user")
    alone_s = scene.median_s(reader, lambda: reader.api.set(key, b""), lambda: None)
    scene.call(writer, writer.api.set_many, values)
    for machine in scene.random.sample(scene.members, scene.random.choice([2, 3])):
        scene.call(machine, machine.engine.groups[down].close)
    # A leader without followers answers probes until its lease ends. A commit that it accepts then must stay in doubt.
    world.wait_until(lambda: all(one.engine.groups[down].state is not State.LEADER for one in scene.members), 10)
    scene.pause(0.2)
    scene.repeat(writer, lambda: writer.api.set_many(values, timeout=2))
    compare("set", alone_s, scene.median_s(reader, lambda: reader.api.set(key, b""), lambda: scene.pause(0.3)))


ANY, CONNECTED, GROUPED, SERVED = ("open", "groups", "served"), ("open", "served"), ("groups", "served"), ("served",)
SCENARIOS = {
    plain_write: ANY,
    compare_and_set: ANY,
    transaction_on_other_keys: ANY,
    block_after_a_conflict: ANY,
    limit_on_the_same_link: CONNECTED,
    run_that_cannot_win: ANY,
    popular_key: GROUPED,
    overlapping_transactions: GROUPED,
    read_of_many_keys: GROUPED,
    group_that_is_down: SERVED,
}


def run(request: Request) -> None:
    """Consecutive seeds go through the scenarios."""
    request.check_names([*ANY, *SCENARIOS])
    choices, scenarios = random.Random(request.seed), request.narrow(list(SCENARIOS))
    scenario = scenarios[request.seed % len(scenarios)]
    note(f"scenario {scenario.__name__}")
    scene = Scene(choices, choices.choice(request.narrow(SCENARIOS[scenario])))
    scene.start()
    scenario(scene)
