"""A model of clients' leases on a prefix (rule 28): one key, one client, two writes, and one change of leader.

`python -m tests.model.client_leases` visits every state, first with all parts of the rule and then without each one.
Raft is taken for granted: entries commit in order, and a new leader has all committed entries and perhaps more.
"""

import itertools
from collections import deque
from typing import NamedTuple
lazy from collections.abc import Iterator

# In each step of time, a clock advances by one or two ticks. So a client may use half of a lease.
RATES, LEASE, USABLE = (1, 2), 4, 2
WRITES, PERIODS = 2, 3

PARTS = {
    "wait": "a write waits until the leases have ended",
    "margin": "the client leaves a margin for the clocks' rates",
    "start": "the client counts from before its request",
    "period": "a gap between leases begins a new period",
    "drop": "the client drops its values when the period changes",
    "fetch": "a value belongs to the period in which its fetch began",
    "commit": "an answer waits until the entries before it are committed",
    "fence": "a deposed leader's answer is not sent",
    "inherit": "a new leader treats the listed prefixes as leased",
    "busy": "a transaction cannot claim a leased key",
    "claim": "a claimed key is not leased",
}


class Leader(NamedTuple):
    left: int = 0  # of the last lease that it has granted
    period: int = 0
    entries: tuple[str, ...] = ()  # those that are not committed yet: "write" or "list"


class Request(NamedTuple):
    age: int = 0  # on the client's clock
    period: int = 0  # 0 until a leader has evaluated the request
    awaited: int = 0  # how many entries must still commit before the answer is sent
    is_sent: bool = False


class Fetch(NamedTuple):
    period: int
    value: int | None = None


class World(NamedTuple):
    value: int = 0  # the committed one, which every other reader sees
    is_listed: bool = False
    is_claimed: bool = False
    writes: int = 0
    periods: int = 0
    leader: Leader = Leader()
    deposed: Leader | None = None
    request: Request | None = None
    fetch: Fetch | None = None
    period: int = 0  # this field and the next two are the client's
    left: int = 0
    kept: int | None = None

    def is_stale(self) -> bool:
        return self.left > 0 and self.kept not in (None, self.value)


type Steps = Iterator[tuple[str, World]]


def time_steps(world: World) -> Steps:
    for own, leaders in itertools.product(RATES, repeat=2):
        request = world.request and world.request._replace(age=min(world.request.age + own, LEASE))
        leader = world.leader._replace(left=max(0, world.leader.left - leaders))
        later = world._replace(request=request, leader=leader, left=max(0, world.left - own))
        yield f"the client's clock advances by {own}, and the leader's by {leaders}", later


def client_steps(world: World, without: str) -> Steps:
    request, fetch = world.request, world.fetch
    yield "the client asks for a lease, and forgets any earlier request", world._replace(request=Request())
    if request is not None and request.is_sent:
        left = (LEASE if without == "margin" else USABLE) - (0 if without == "start" else request.age)
        kept = world.kept if request.period == world.period or without == "drop" else None
        yield (
            "the client gets its lease",
            world._replace(request=None, period=request.period, left=max(0, left), kept=kept),
        )
    if fetch is None and world.period:
        yield "the client begins a fetch", world._replace(fetch=Fetch(world.period))
    elif fetch is not None and fetch.value is None:
        yield "a member reads the key", world._replace(fetch=fetch._replace(value=world.value))
    elif fetch is not None:
        kept = fetch.value if fetch.period == world.period or without == "fetch" else world.kept
        yield "the fetch ends", world._replace(fetch=None, kept=kept)


def granting_steps(world: World, without: str) -> Steps:
    leader, request = world.leader, world.request
    if request is None or request.is_sent:
        return
    if request.period:
        if not request.awaited or without == "commit":
            yield "the leader answers", world._replace(request=request._replace(is_sent=True))
        return
    if without == "fence" and world.deposed is not None and world.deposed.period:
        answered = request._replace(period=world.deposed.period, is_sent=True)
        yield "the deposed leader grants a lease", world._replace(request=answered)
    is_new = not leader.period or (not leader.left and without != "period")
    if (not world.is_claimed or without == "claim") and world.periods + is_new <= PERIODS:
        period = world.periods + 1 if is_new else leader.period
        entries = leader.entries if world.is_listed or "list" in leader.entries else (*leader.entries, "list")
        evaluated = request._replace(period=period, awaited=len(entries))
        granted = world._replace(
            leader=Leader(LEASE, period, entries), periods=world.periods + is_new, request=evaluated
        )
        yield "the leader grants a lease", granted


def committed(world: World, count: int) -> World:
    done, rest = world.leader.entries[:count], world.leader.entries[count:]
    return world._replace(
        value=world.value + done.count("write"),
        is_listed=world.is_listed or "list" in done,
        leader=world.leader._replace(entries=rest),
        request=world.request and world.request._replace(awaited=max(0, world.request.awaited - count)),
    )


def writing_steps(world: World, without: str) -> Steps:
    leader = world.leader
    written = world._replace(leader=leader._replace(entries=(*leader.entries, "write")), is_claimed=False)
    if world.is_claimed:
        yield "the transaction is applied", written
    elif world.writes < WRITES:
        if not leader.left or without == "wait":
            yield "the leader evaluates a write", written._replace(writes=world.writes + 1)
        if not leader.left or without == "busy":
            yield "a transaction claims the key", world._replace(writes=world.writes + 1, is_claimed=True)
    if leader.entries:
        yield "an entry commits", committed(world, 1)


def election_steps(world: World, without: str) -> Steps:
    for count in range(len(world.leader.entries) + 1) if world.deposed is None else ():
        then = committed(world, count)
        request = None if then.request and then.request.period and not then.request.is_sent else then.request
        leader = Leader(LEASE if then.is_listed and without != "inherit" else 0)
        deposed = Leader(period=world.leader.period)
        yield f"a new leader keeps {count} entries", then._replace(leader=leader, deposed=deposed, request=request)


def explore(without: str = "") -> tuple[list[World], list[str] | None]:
    """Return the states that were visited, and a shortest run that ends in a stale read, if there is one."""
    paths: dict[World, tuple[World, str] | None] = {World(): None}
    queue = deque(paths)
    while queue:
        if (world := queue.popleft()).is_stale():
            run: list[str] = []
            while (last := paths[world]) is not None:
                world = last[0]
                run.insert(0, last[1])
            return list(paths), run
        kinds = (client_steps, granting_steps, writing_steps, election_steps)
        for name, following in itertools.chain(time_steps(world), *(steps(world, without) for steps in kinds)):
            if following not in paths:
                paths[following] = world, name
                queue.append(following)
    return list(paths), None


if __name__ == "__main__":
    for part in ("", *PARTS):
        states, stale_run = explore(part)
        print(f"{f'unless {PARTS[part]}' if part else 'with the whole rule'}: {len(states):,} states")
        print(*(f"    {step}" for step in stale_run or ["no read is stale"]), sep="\n")
