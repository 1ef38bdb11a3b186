"""The thread that Python lends to an engine whose state machine is written in Python.

The host never calls into Python; this thread pulls. What it does comes in three kinds: apply committed commands, take
a snapshot, become what a snapshot says. It decides nothing: when the machine raises, it says so to the host and goes on
with what that gives it next, which is a snapshot to go back to, or nothing more.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from tenure._host.python.machine_edge import DUMP, ENTRIES, RESTORE
from tenure.engine.outcome import Code
from tenure.engine.pumps import slice_end_ns
from tenure.errors import Refused
from tenure.machine import Command, refusal_to_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tenure._host.python.machine_edge import MachineEdge
    from tenure.engine.lifecycle import Lifecycle
    from tenure.machine import Answer, CheckedMachine

    Entry = tuple[int, int, int, bytes | None]  # index, term, kind, command

__all__ = ["ApplyPump"]

logger = logging.getLogger("tenure.engine")

ENTRY_NORMAL = 0  # of `_raft/types.pxd`
HASH_EVERY = 4096  # entries; the same on all members, so that they have something to compare
# Between the end of all reads, and a state that is older: time for readers that passed the fence before.
GRACE_S = 0.1


class ApplyPump:
    """Feeds a Python state machine, and takes its snapshots."""

    def __init__(
        self,
        edge: MachineEdge,
        lifecycle: Lifecycle,
        machine: CheckedMachine,
        *,
        member: int,
        applied: int,
        first: list[bytes],
    ) -> None:
        """The machine holds everything up to `applied`; with 0, `first` is a snapshot of what it was made with."""
        self._edge = edge
        self._lifecycle = lifecycle
        self._machine = machine
        self._member = member
        self._applied = self._hashed = applied
        self._first = first
        self._singly_to = 0  # commands up to here are applied one by one, to find the one that raises

    def run(self) -> None:
        """The body of the thread."""
        while not self._lifecycle.stopped:
            try:
                work = self._edge.next_work(slice_end_ns(self._lifecycle))
                if work is None:
                    self._hash(self._applied)
                elif not self._do(*work):
                    return
            except Exception:  # no memory, and nobody gives the batch out again: the machine would miss it
                logger.exception("committed commands, or answers to them, could not be handed on")
                self._fail(Code.MEMORY)
                return

    def _do(self, kind: int, what: object) -> bool:
        if kind == ENTRIES:
            self._apply(what)  # type: ignore[arg-type]
        elif kind == DUMP:
            self._dump()
        elif kind == RESTORE:
            return self._restore(*what)  # type: ignore[misc]
        return True

    # ------------------------------------------------------------------------------------------------------ commands

    def _groups(self, entries: Sequence[Entry]) -> Iterator[list[Command]]:
        """What is applied at once. An entry without a command is the core's own, or one that all members pass over."""
        group: list[Command] = []
        for index, term, kind, data in entries:
            if kind != ENTRY_NORMAL or data is None:
                continue
            most = 1 if index <= self._singly_to else self._machine.max_batch
            if group and (len(group) >= most or (index - 1) // HASH_EVERY != (group[-1].index - 1) // HASH_EVERY):
                yield group
                group = []
            group.append(Command(index, term, data))
        if group:
            yield group

    def _apply(self, entries: Sequence[Entry]) -> None:
        first, last = entries[0][0], entries[-1][0]
        results: list[bytes | tuple[bytes] | None] = [None] * len(entries)
        for group in self._groups(entries):
            begin = group[0].index
            self._hash((begin - 1) // HASH_EVERY * HASH_EVERY)
            try:
                answers = self._machine.apply(group)
            except BaseException as error:  # noqa: BLE001 - a command that makes it exit would end all members
                if begin > first:
                    self._edge.applied(begin - 1, results[: begin - first])
                self._raised(group, error)
                return
            for command, answer in zip(group, answers, strict=True):
                results[command.index - first] = told(answer)
        self._applied = last
        self._edge.applied(last, results)

    def _raised(self, group: list[Command], error: BaseException) -> None:
        index = group[0].index
        if len(group) > 1 and not self._machine.dumps:
            logger.error(
                "member %d: %s raised over one of the commands at index %d to %d",
                self._member,
                self._machine.name,
                index,
                group[-1].index,
                exc_info=error,
            )
            self._fail(Code.STATE_MACHINE_BATCH)
            return
        if len(group) > 1:
            self._singly_to = group[-1].index
            logger.warning(
                "member %d: %s raised over one of the commands at index %d to %d, which are now applied one by one"
                " (a Refused costs less as an answer)",
                self._member,
                self._machine.name,
                index,
                self._singly_to,
                exc_info=error,
            )
            self._edge.went_wrong(0)
            return
        logger.error(
            "member %d: %s raised over the command at index %d; all members pass over it, unless a leader's took it",
            self._member,
            self._machine.name,
            index,
            exc_info=error,
            extra={"event": "command_failed", "member": self._member, "index": index},
        )
        self._edge.went_wrong(index)

    # ------------------------------------------------------------------------------------------------------ the state

    def _hash(self, index: int) -> None:
        """Say what state the machine holds, if that is the one at `index` and was not said before."""
        if not self._machine.hashes or index <= self._hashed:
            return
        self._hashed = index
        try:
            said = self._machine.state_hash()
        except BaseException:
            logger.exception("%s has no hash of its state: members are not compared any more", self._machine.name)
            self._machine.hashes = False
            return
        self._edge.hashed(index, int.from_bytes(said[:8], "little"))

    def _dump(self) -> None:
        pieces: list[bytes] | None = None
        try:
            pieces = self._machine.snapshot()
        except BaseException:
            logger.exception("member %d: %s took no snapshot; it is asked again", self._member, self._machine.name)
        self._edge.dumped(self._applied, pieces)

    def _restore(self, index: int, term: int, back: bool) -> bool:
        if back:
            time.sleep(GRACE_S)
        try:
            self._machine.restore(self._edge.pieces(index, term) if index else iter(self._first))
        except BaseException:
            logger.exception("member %d: %s could not be restored", self._member, self._machine.name)
            self._fail(Code.STATE_MACHINE_RESTORE)
            return False
        self._applied = self._hashed = index
        self._edge.applied(index, [])
        return True

    def _fail(self, code: Code) -> None:
        member = self._member
        logger.error("member %d stops: its state machine failed", member, extra={"event": "apply", "member": member})
        self._edge.fail(code)


def told(answer: Answer) -> bytes | tuple[bytes] | None:
    """An answer as the host takes it."""
    return (refusal_to_bytes(answer),) if isinstance(answer, Refused) else answer
