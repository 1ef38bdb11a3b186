"""`Resolver`: ends the transactions over groups that their clients have left unfinished.

The leader of a group with an overdue part asks that part's decider for the outcome, and applies or drops the part. The
followers do the same a little later. The leader of a decider forgets the decisions that no part needs any more. Every
step is safe to repeat, and safe for a member with an outdated state.
See docs/internals/design/0031-transactions-over-groups.md.
"""

import asyncio
import contextlib
from itertools import batched, count
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping

from tenure._host.python.host_core import DELIVER
from tenure._process.background import background
from tenure._store.views.held_state import Snapshot
from tenure._wire import two_phase_commit
from tenure.engine._runtime.submissions import DELIVER_ONCE
from tenure.engine.protocol import Notice
from tenure.errors import TenureError
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.engine._runtime.lifecycle import Lifecycle
lazy from tenure.engine._runtime.submissions import Submissions

type Send = Callable[[int, bytes, float], Awaitable[bytes]]  # takes a group's number, a request and a timeout

INTERNAL_DATABASE = 16
ROUND_S = 0.25
ROUNDS_PER_SWEEP = 4
STEP_TIMEOUT_S = 2.0
FOLLOWER_DELAY_MS = 500  # followers resolve parts too, because another thread may hold the leader's GIL
IN_DOUBT_MS = 5000  # the age at which a part causes a notice
MAX_NAMED_IDS = 5
IDS_PER_FORGET = 500
PREFIXES = (two_phase_commit.PART_PREFIX, two_phase_commit.DECISION_PREFIX)


class LocalGroup(NamedTuple):
    """A group that has a member in this process."""

    calls: Submissions
    machine: KeyValueMachine


class Resolver:
    """Works on the background thread, and only while a local group has parts, or its leader here has decisions.

    Attributes:
        send_elsewhere: reaches the groups that have no member in this process; None until they are known.
    """

    def __init__(self, member_id: int, lifecycle: Lifecycle) -> None:
        self._member_id, self._lifecycle = member_id, lifecycle
        self._groups: dict[int, LocalGroup] = {}
        self.send_elsewhere: Send | None = None
        self._is_running = False
        self._tasks: dict[tuple[int, bytes], asyncio.Task[None]] = {}  # by group and part; b"" stands for the sweep

    def add_group(self, number: int, calls: Submissions, machine: KeyValueMachine) -> None:
        """Take care of a group that has a member in this process. Must be called before the host starts."""
        self._groups[number] = LocalGroup(calls, machine)

    def check(self) -> None:
        """Start working if there is a reason to. Never blocks."""
        if not self._is_running and any(self._states_with_work()):
            background().start(self._run)

    def notices(self) -> tuple[Notice, ...]:
        """Return a notice for each pair of a group and a decider that has kept it waiting."""
        waits: dict[tuple[int, int], list[bytes]] = {}
        for number, group in self._groups.items():
            state = Snapshot(group.machine.view)
            for id, part in parts_of(state):
                if age_ms(state, part) >= IN_DOUBT_MS:
                    waits.setdefault((number, part.decider), []).append(id)
        return tuple(
            Notice(
                "transaction_in_doubt",
                (self._member_id,),
                f"group {number} has waited more than five seconds to learn from group {decider} the outcome of "
                f"{name_transactions(ids)}, so calls on the claimed keys time out; check that both groups have a "
                "leader, and that their members can reach each other",
            )
            for (number, decider), ids in sorted(waits.items())
        )

    def _states_with_work(self) -> Iterator[tuple[int, Snapshot]]:
        for number, group in self._groups.items():
            if not self._lifecycle.closing.is_set() and group.calls.leader:  # no part can end without a leader
                state, prefixes = Snapshot(group.machine.view), PREFIXES if self._leads(number) else PREFIXES[:1]
                if any(state.count(*bounds_of(prefix), INTERNAL_DATABASE) for prefix in prefixes):
                    yield number, state

    def _leads(self, number: int) -> bool:
        return self._groups[number].calls.leader == self._member_id

    async def _run(self) -> None:
        if self._is_running:
            return
        self._is_running = True
        try:
            for number in count(1):
                with contextlib.suppress(MemoryError):  # the next round does the same work
                    if not self._start_round(sweeps=number % ROUNDS_PER_SWEEP == 0):
                        return
                await asyncio.sleep(ROUND_S)
        finally:
            self._is_running = False

    def _start_round(self, *, sweeps: bool) -> bool:
        """Start the steps that are due. Returns whether there may be more later."""
        states = dict(self._states_with_work())
        for number, state in states.items():
            delay_ms = 0 if (leads := self._leads(number)) else FOLLOWER_DELAY_MS
            for id, part in parts_of(state):
                if age_ms(state, part) >= part.timeout_ms + delay_ms and (number, id) not in self._tasks:
                    self._start(number, id, self._resolve(number, id, part))
            if sweeps and leads and (number, b"") not in self._tasks:
                self._start(number, b"", self._sweep(number, dict(records_of(state, two_phase_commit.DECISION_PREFIX))))
        return bool(states)

    def _start(self, number: int, id: bytes, work: Coroutine[None, None, None]) -> None:
        task = self._tasks[number, id] = background().spawn(work)
        task.add_done_callback(lambda _: self._tasks.pop((number, id)))

    async def _resolve(self, number: int, id: bytes, part: two_phase_commit.PartHeader) -> None:
        if reply := await self._send(
            part.decider, two_phase_commit.encode(two_phase_commit.RESOLVE, id, part.decider_version)
        ):
            await self._send(
                number, two_phase_commit.encode(two_phase_commit.FINISH, id, two_phase_commit.decode(reply).number)
            )

    async def _sweep(self, number: int, decisions: Mapping[bytes, bytes]) -> None:
        """Forget the decisions whose parts are gone. They were read before this asks, so no part is still to come."""
        groups_of = {id: two_phase_commit.decode_decision(value) for id, value in decisions.items()}
        asked = sorted(set().union(*groups_of.values()))
        replies = await asyncio.gather(*(self._send(group, two_phase_commit.LIST_REQUEST) for group in asked))
        prepared = {
            group: two_phase_commit.decode_list(reply) for group, reply in zip(asked, replies, strict=True) if reply
        }
        finished = [
            id
            for id, groups in groups_of.items()
            if all(group in prepared and id not in prepared[group] for group in groups)
        ]
        for ids in batched(finished, IDS_PER_FORGET, strict=False):
            if not await self._send(number, two_phase_commit.encode_forget(ids)):
                return

    async def _send(self, number: int, request: bytes) -> bytes | None:
        """Return a group's answer, or None if the step has failed. A later round repeats it then."""
        reply = None
        with contextlib.suppress(TenureError, MemoryError, OSError):
            if (group := self._groups.get(number)) is not None:
                reply = await group.calls.write_async(DELIVER, request, DELIVER_ONCE, STEP_TIMEOUT_S)
            elif self.send_elsewhere is not None:
                reply = await self.send_elsewhere(number, request, STEP_TIMEOUT_S)
        return reply if reply and two_phase_commit.decode(reply).status == two_phase_commit.Status.DONE else None


def name_transactions(ids: list[bytes]) -> str:
    """Name transactions by their ids. Their keys may be private, and the status needs no token."""
    named = ", ".join(id.hex()[:8] for id in ids[:MAX_NAMED_IDS])
    more = f" and {len(ids) - MAX_NAMED_IDS} more" if len(ids) > MAX_NAMED_IDS else ""
    return f"the transaction{'s' * (len(ids) > 1)} {named}{more}"


def bounds_of(prefix: bytes) -> tuple[bytes, bytes]:
    return prefix, prefix + b"\xff" * (two_phase_commit.ID_BYTES + 1)


def records_of(state: Snapshot, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the id and the value of each part or decision."""
    first: bytes | None
    first, end = bounds_of(prefix)
    while first is not None:
        pairs, first = state.page(first, end, database=INTERNAL_DATABASE)
        yield from ((key.removeprefix(prefix), value) for key, value in pairs)


def parts_of(state: Snapshot) -> Iterator[tuple[bytes, two_phase_commit.PartHeader]]:
    return ((id, two_phase_commit.decode_part(value)) for id, value in records_of(state, two_phase_commit.PART_PREFIX))


def age_ms(state: Snapshot, part: two_phase_commit.PartHeader) -> int:
    return state.now_ms - part.prepared_ms
