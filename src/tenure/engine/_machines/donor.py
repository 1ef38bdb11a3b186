"""Gives a copy of this member's replicated object to members whose state differs.

The copy is of the state when it is requested, and never older than the requester's own. It is sent only once it has
passed the test load of a regular snapshot.
"""

import dataclasses
import pickle
lazy from collections.abc import Callable

from tenure._process.clock import monotonic_ns, monotonic_s
from tenure.engine._machines.messages import Part, Refusal, Wait
from tenure.engine._machines.rollbacks import summarize_error
from tenure.engine._runtime.greenlets import new_thread
lazy from tenure.engine._machines.guarded_machine import GuardedMachine
lazy from tenure.engine._machines.messages import Fetch, Peers
lazy from tenure.engine._machines.object_machine import ObjectMachine

KEEP_S = 30.0  # how long to keep a copy that nobody asks for


@dataclasses.dataclass
class Copy:
    """A pickled state. `problem` is None until it has been tested, and then empty if it loads."""

    id: int
    last_index: int
    data: bytes = b""
    problem: str | None = None
    used_s: float = 0.0

    def test(self, load: Callable[[], None]) -> None:
        try:
            load()
        except BaseException as error:  # noqa: BLE001 - whatever the user's classes raise
            self.problem = f"its state cannot be loaded ({summarize_error(error)})"
        else:
            self.problem = ""


class Donor:
    """Answers requests for this member's state. Used by the apply thread."""

    def __init__(self, machine: ObjectMachine, guard: GuardedMachine, peers: Peers) -> None:
        self._machine, self._guard, self._peers = machine, guard, peers
        self._copy: Copy | None = None

    def forget(self) -> None:
        """Call when the state is replaced."""
        self._copy = None

    def drop_unused_copy(self) -> None:
        """Free the memory of a copy that all members have fetched."""
        if self._copy is not None and monotonic_s() > self._copy.used_s + KEEP_S:
            self._copy = None

    def on_fetch(self, member: int, fetch: Fetch, index: int, lineage: int) -> None:
        """Answer a request. `index` is that of the state, or 0 if the state cannot be used at the moment."""
        if fetch.code != self._peers.copy_code:
            self._peers.send(member, Refusal("it runs other code"))
            return
        copy = self._copy
        if copy is None or copy.last_index < fetch.min_index:
            self._peers.send(member, Wait())  # before pickling, which can take long
            if index >= fetch.min_index:
                self._copy = self._new_copy(index)
            return
        copy.used_s = monotonic_s()
        if copy.problem is None:
            self._peers.send(member, Wait())
        elif copy.problem:
            self._peers.send(member, Refusal(copy.problem))
        else:
            offset = fetch.offset if fetch.copy == copy.id else 0
            data = copy.data[offset : offset + fetch.max_bytes]
            self._peers.send(member, Part(copy.id, lineage, copy.last_index, len(copy.data), offset, data))

    def _new_copy(self, index: int) -> Copy:
        copy = Copy(monotonic_ns(), index)
        try:
            pieces, load = self._guard.inspect(self._machine.snapshot_to_check)
            copy.data = pickle.dumps(pieces, 5)
        except BaseException as error:  # noqa: BLE001 - whatever the user's classes raise
            copy.problem = f"its state cannot be pickled ({summarize_error(error)})"
        else:
            try:
                new_thread("tenure-copy-check", lambda: copy.test(load)).start()
            except RuntimeError:  # out of threads
                copy.test(load)
        copy.used_s = monotonic_s()
        return copy
