"""Runs a user's state machine in the simulator, and checks its results, states and snapshots.

    workload = Workload(machine=Queue, requests=requests, model=QueueModel())
    report = Simulation(7, PROFILES["swarm"], workload=workload).run(operations=2_000)

Each time a member starts, it gets a new machine from `machine()` and applies the entries that the real Raft core
commits. If the machine sets `max_batch`, different members see different batch boundaries. A machine may refuse a
command, just as it can in production.

The simulator reports a violation if results or states differ between members, if a snapshot restores to a different
state, if the machine raises an exception, or if the history is not linearizable under the sequential model. Machines
are only called from the thread that runs the simulation. If the machine is deterministic, the same seed always produces
the same run. `requests` is called more than once per request, and must return the same value each time.
"""

import collections
import dataclasses
import hashlib
import random
from dataclasses import dataclass
from typing import Any
lazy from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence

from tenure.errors import Refused
from tenure.machine import CheckedMachine, Command, StateMachine, refusal_to_bytes
from tenure.sim.sequential import Asked, SequentialModel, Stuck, explain_history
lazy from tenure.machine import Answer
lazy from tenure.sim.profile import Profile

__all__ = ["Bridge", "MachineViolation", "Read", "Workload", "Write", "canonical_state"]

ANSWERS_DIFFER = "two members answer one command differently"
STATES_DIFFER = "two members hold different states"
RESTORED_DIFFERS = "a restored snapshot is another state"
MACHINE_RAISED = "the state machine raised an exception"
NOT_LINEARIZABLE = "the history is not linearizable"
UNDECIDED = "the checker of the history gave up"

MAX_DEPTH = 50


@dataclass(frozen=True, slots=True)
class Write:
    """A write request. It is committed to the log and then passed to the machine's `apply` method."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Read:
    """A read request. It is passed to the machine's `query` method after a lease or quorum check."""

    data: bytes


type Request = Write | Read


@dataclass(frozen=True, slots=True)
class Refusal:
    """A `Refused` error as a value. Two refusals are equal if their messages and details match."""

    said: bytes


type ComparableAnswer = bytes | Refusal | None


def to_comparable(answer: Answer) -> ComparableAnswer:
    """Convert a `Refused` error to a `Refusal`, so that results can be compared."""
    return Refusal(refusal_to_bytes(answer)) if isinstance(answer, Refused) else answer


@dataclass(frozen=True, kw_only=True)
class Workload:
    """A user's state machine, and the requests that its clients send.

    Attributes:
        machine: a factory that returns an empty `StateMachine`. To support `Read` requests, the machine must have a
            method `query(data: bytes) -> bytes | None`. If it has no `snapshot` and `restore` methods, members keep
            their whole log. The simulator compares states by `state_hash`, or else by the machine's attributes.
        requests: a function that takes a random generator and a request number (1, 2, ...) and returns that request.
            The generator's state depends only on the seed and the request number.
        model: a sequential model that computes the expected results. It may raise `Refused`. If None, the history is
            not checked.
        digest_every: the number of log entries between state comparisons.
        max_steps: the history checker's step limit.
    """

    machine: Callable[[], StateMachine]
    requests: Callable[[random.Random, int], Request]
    model: SequentialModel | None = None
    digest_every: int = 50
    max_steps: int = 300_000

    def world(self, profile: Profile) -> Profile:
        """Return a copy of `profile` with write retries disabled, since a user's machine cannot deduplicate them."""
        return dataclasses.replace(profile, retry_percent=0)

    def request(self, seed: int, number: int) -> Request:
        """Return the request with this `number` in the run with this `seed`."""
        return self.requests(random.Random(seed << 32 ^ number), number)


@dataclass(frozen=True)
class MachineViolation:
    """A violation found in the user's state machine, or in the results that its clients received."""

    at_ns: int
    what: str
    member: int
    index: int
    detail: str

    def __str__(self) -> str:
        where = f" (member {self.member}, index {self.index})" if self.member else ""
        return f"{self.at_ns / 1e6:.3f} ms: {self.what}{where}: {self.detail}"


def canonical_state(value: object, depth: int = 0, other: Callable[[object], object] | None = None) -> object:
    """Return a canonical form that ignores the order of sets and dicts.

    Values of unsupported types are passed to `other` for conversion. If `other` is None, they raise TypeError.
    """
    if value is None or isinstance(value, bool | int | float | str | bytes):
        return value
    if depth > MAX_DEPTH:
        raise TypeError("the machine's state is cyclic or nested too deeply: give it a state_hash method")
    if isinstance(value, bytearray):
        return bytes(value)
    if isinstance(value, list | tuple | collections.deque):
        return [type(value).__name__, *(canonical_state(item, depth + 1, other) for item in value)]
    if isinstance(value, set | frozenset):
        return ["set", *sorted((canonical_state(item, depth + 1, other) for item in value), key=repr)]
    if isinstance(value, dict):
        pairs = [
            [canonical_state(key, depth + 1, other), canonical_state(item, depth + 1, other)]
            for key, item in value.items()
        ]
        return ["dict", *sorted(pairs, key=lambda pair: repr(pair[0]))]
    fields = getattr(value, "__dict__", None)
    if fields is None or callable(value):
        if other is not None:
            return other(value)
        raise TypeError(f"cannot compare a {type(value).__name__}: give the machine a state_hash method")
    return [type(value).__name__, canonical_state(fields, depth + 1, other)]


class Broken(Exception):
    """Stops the run, and carries the details of a `MachineViolation`."""

    def __init__(self, what: str, member: int, index: int, detail: str) -> None:
        super().__init__(what)
        self.what, self.member, self.index, self.detail = what, member, index, detail


class Bridge:
    """Connects the compiled simulator to the machines. Its methods return False to stop the run."""

    def __init__(self, workload: Workload, seed: int) -> None:
        self.workload = workload
        self.seed = seed
        self.failure: BaseException | None = None
        self.machines: dict[int, CheckedMachine] = {}
        self.applied: dict[int, int] = {}
        self.answers: dict[tuple[int, int], ComparableAnswer] = {}  # (member, operation) -> first result
        # operation -> (first result, member that produced it)
        self.answered: dict[int, tuple[ComparableAnswer, int]] = {}
        self.digests: dict[int, tuple[bytes, int]] = {}  # log index -> (first digest, member that produced it)
        self.stored: dict[bytes, bytes] = {}  # snapshot hash -> digest of the state that was saved
        self.read: dict[int, bytes | None] = {}
        self.places: dict[int, int] = {}  # operation -> log index at which it was applied or read
        sample = CheckedMachine(workload.machine())
        self.dumps = sample.dumps
        self.reads = hasattr(sample.machine, "query")

    def request(self, number: int) -> Request:
        """Return the request with this number."""
        request = self.workload.request(self.seed, number)
        if not isinstance(request, Write | Read):
            raise TypeError(f"requests must return Write(...) or Read(...), not {request!r}")
        if isinstance(request, Read) and not self.reads:
            raise TypeError("requests returned a Read, but the machine has no query method")
        return request

    def digest(self, member: int) -> bytes:
        """Return the digest of a member's state."""
        machine = self.machines[member]
        if machine.hashes:
            return machine.state_hash()
        return hashlib.sha256(repr(canonical_state(machine.machine)).encode()).digest()

    # ---- called by the compiled simulator

    def create(self, member: int) -> bool:
        """Create a new machine for a member that is starting."""
        return self._call_guarded(lambda: self._create(member), member)

    def apply(self, member: int, batch: list[tuple[int, int, int, bytes | None]]) -> bool:
        """Apply a batch of entries (index, term, operation, data). `data` is None for an entry without a command."""
        return self._call_guarded(lambda: self._apply(member, batch), member)

    def query(self, member: int, operation: int, number: int) -> bool:
        """Run a read on this member's machine. The simulator has already done the lease or quorum check."""
        return self._call_guarded(lambda: self._query(member, operation, number), member)

    def dump(self, member: int) -> bytes | None:
        """Return a snapshot of the member's machine, or None to stop the run."""
        taken: list[bytes] = []
        self._call_guarded(lambda: taken.append(self._dump(member)), member)
        return taken[0] if taken else None

    def load(self, member: int, data: bytes) -> bool:
        """Restore a member from a snapshot."""
        return self._call_guarded(lambda: self._load(member, data), member)

    def choose(self, number: int) -> str | None:
        """Return "read" or "write" for the request with this number, or None to stop the run."""
        try:
            return "read" if isinstance(self.request(number), Read) else "write"
        except Exception as error:  # noqa: BLE001 - re-raised by `Simulation.run`
            self.failure = error
            return None

    def payload(self, operation: int, number: int) -> bytes | None:
        """Return the bytes of a write request, or None to stop the run."""
        try:
            return self.request(number).data
        except Exception as error:  # noqa: BLE001 - re-raised by `Simulation.run`
            self.failure = error
            return None

    # ---- helpers for the callbacks above

    def _call_guarded(self, act: Callable[[], object], member: int) -> bool:
        if self.failure is not None:
            return False
        try:
            act()
        except Broken as broken:
            self.failure = broken
        except Exception as error:  # noqa: BLE001 - reported as a violation
            detail = f"{type(error).__name__}: {error}"
            self.failure = Broken(MACHINE_RAISED, member, self.applied.get(member, 0), detail)
            self.failure.__cause__ = error
        return self.failure is None

    def _create(self, member: int) -> None:
        self.machines[member] = CheckedMachine(self.workload.machine())
        self.applied[member] = 0

    def _apply(self, member: int, batch: list[tuple[int, int, int, bytes | None]]) -> None:
        every = self.workload.digest_every
        chunk: list[tuple[int, int, int, bytes | None]] = []
        for entry in batch:
            chunk.append(entry)
            if entry[0] % every == 0:
                self._apply_chunk(member, chunk)
                self._compare_digests(member, entry[0])
                chunk = []
        self._apply_chunk(member, chunk)

    def _apply_chunk(self, member: int, chunk: list[tuple[int, int, int, bytes | None]]) -> None:
        machine = self.machines[member]
        commands = [
            (Command(index, term, data), operation) for index, term, operation, data in chunk if data is not None
        ]
        for begin in range(0, len(commands), machine.max_batch):
            batch = commands[begin : begin + machine.max_batch]
            answers = machine.apply([command for command, _ in batch])
            for (command, operation), answer in zip(batch, answers, strict=True):
                self._note(member, command.index, operation, to_comparable(answer))
        if chunk:
            self.applied[member] = chunk[-1][0]

    def _note(self, member: int, index: int, operation: int, answer: ComparableAnswer) -> None:
        first, other = self.answered.setdefault(operation, (answer, member))
        if first != answer:
            raise Broken(ANSWERS_DIFFER, member, index, f"{answer!r}; member {other} said {first!r}")
        self.answers.setdefault((member, operation), answer)
        self.places.setdefault(operation, index)

    def _compare_digests(self, member: int, index: int) -> None:
        digest = self.digest(member)
        first, other = self.digests.setdefault(index, (digest, member))
        if first != digest:
            raise Broken(STATES_DIFFER, member, index, f"{digest.hex()[:32]}; member {other}: {first.hex()[:32]}")

    def _query(self, member: int, operation: int, number: int) -> None:
        machine: Any = self.machines[member].machine
        self.read[operation] = machine.query(self.request(number).data)
        self.places[operation] = self.applied[member]

    def _dump(self, member: int) -> bytes:
        data = b"".join(len(piece).to_bytes(8, "little") + piece for piece in self.machines[member].snapshot())
        # Prepend the log index. A restored member needs it, and cannot infer it from the state.
        framed = self.applied[member].to_bytes(8, "little") + data
        self.stored[hashlib.sha256(framed).digest()] = self.digest(member)
        return framed

    def _load(self, member: int, framed: bytes) -> None:
        machine = CheckedMachine(self.workload.machine())
        machine.restore(split_snapshot(framed[8:]))
        self.machines[member] = machine
        self.applied[member] = int.from_bytes(framed[:8], "little")
        expected = self.stored.get(hashlib.sha256(framed).digest())
        digest = self.digest(member)
        if expected is not None and expected != digest:
            raise Broken(
                RESTORED_DIFFERS, member, self.applied[member], f"{digest.hex()[:32]}; it was {expected.hex()[:32]}"
            )

    # ---- final checks

    def judge(self, rows: Iterable[Sequence[Any]], at_ns: int) -> list[MachineViolation]:
        """Run the final checks and return any violations. Errors that the machine did not cause are re-raised."""
        if isinstance(self.failure, Broken):
            found = self.failure
            return [MachineViolation(at_ns, found.what, found.member, found.index, found.detail)]
        if self.failure is not None:
            raise self.failure
        try:
            for member in sorted(self.machines):
                self._compare_digests(member, self.applied[member])
        except Broken as found:
            return [MachineViolation(at_ns, found.what, found.member, found.index, found.detail)]
        if self.workload.model is None:
            return []
        stuck = explain_history(self.asked(rows), RefusalsAsValues(self.workload.model), self.workload.max_steps)
        if stuck is None:
            return []
        what = UNDECIDED if stuck.gave_up else NOT_LINEARIZABLE
        return [MachineViolation(at_ns, what, 0, 0, describe(stuck))]

    def asked(self, rows: Iterable[Sequence[Any]]) -> list[Asked]:
        """Convert the history's rows to the sequential checker's format."""
        operations = []
        for operation, row in enumerate(rows, 1):
            client, op, _, number, _, _, call_ns, ret_ns, status, _, member = row
            if status == "fail":
                continue
            request = self.request(number)
            answer: Any = None
            if status == "ok":
                answer = self.read[operation] if op == "get" else self.answers[member, operation]
            elif op == "get":
                continue
            operations.append(
                Asked(
                    client=client,
                    data=request.data,
                    answer=answer,
                    call_ns=call_ns,
                    ret_ns=ret_ns if status == "ok" else None,
                    place=(self.places.get(operation, 1 << 62), op == "get"),
                )
            )
        return operations


def split_snapshot(data: bytes) -> Iterator[bytes]:
    """Split a snapshot into its length-prefixed pieces."""
    offset = 0
    while offset < len(data):
        size = int.from_bytes(data[offset : offset + 8], "little")
        yield data[offset + 8 : offset + 8 + size]
        offset += 8 + size


class RefusalsAsValues:
    """Wraps a model and converts its `Refused` exceptions to values, for comparison with the machines' results."""

    def __init__(self, model: SequentialModel) -> None:
        self._model = model
        if hasattr(model, "partition"):
            self.partition = model.partition

    def initial(self) -> Hashable:
        """Return the model's initial state."""
        return self._model.initial()

    def step(self, state: Any, data: bytes) -> tuple[Hashable, Any]:
        """Run one step of the model. If the model refuses the request, the state is unchanged."""
        try:
            after, answer = self._model.step(state, data)
        except Refused as refusal:
            return state, to_comparable(refusal)
        return after, to_comparable(answer)


def describe(stuck: Stuck) -> str:
    """Describe the operation at which the history stops being linearizable."""
    operation = stuck.operation
    return (
        f"client {operation.client} asked {operation.data!r} and was told {operation.answer!r}, where a single copy "
        f"would have said {stuck.expected!r}, after {stuck.explained} operations that can be explained"
    )
