"""`workload`: runs a replicated class in the simulator and checks the results against an unreplicated instance."""

import hashlib
import io
import pickle
from typing import Any
lazy import random
lazy from collections.abc import Callable, Iterable, Sequence

from tenure.config import refuse
from tenure.errors import Refused
from tenure.machine import Command, text_of
from tenure.replicated._appendix import PICKLE_PROTOCOL
from tenure.replicated._commands import declared_by, name_in
from tenure.replicated._machine import CallEncoder, ReplicatedMachine
from tenure.replicated._outcomes import decode_result
lazy from tenure.sim import Read, Workload, Write


def workload(factory: Callable[[], object], requests: Callable[[random.Random, int], tuple[Any, ...]]) -> Workload:
    """Return a `tenure.sim.Workload` that checks a class under simulated faults.

    The simulator reports members that differ, exceptions, and answers that a single object would not have given.

    Args:
        factory: your class, or a function that returns a new object of it.
        requests: given a random generator and the request's number, returns a method and its arguments, such as
            `(Stock.take, "hat", 1)`. A method that is no command is called as a read.
    """
    from tenure.sim import Read, Workload, Write

    sample = ReplicatedMachine(factory())
    founding = sample.announcement(1)

    def request(generator: random.Random, number: int) -> Read | Write:
        method, *args = requests(generator, number)
        name = name_in(type(sample.owner), method)
        if name is None:
            raise refuse("requests", f"{method!r} is not a method of {type(sample.owner).__name__}")
        call = CallEncoder(name, declared_by(type(sample.owner), name)).encode(tuple(args), {})
        return (Write if name in sample.commands else Read)(call)

    def machine() -> SimulatedMachine:
        return SimulatedMachine(factory(), founding)

    return Workload(machine=machine, requests=request, model=SingleCopy(machine()))


def canonical(value: object) -> bytes:
    """Encode `value` so that equal values give equal bytes, regardless of shared references."""
    from tenure.sim.machines import canonical_state

    return repr(canonical_state(value, other=dumps_without_memo)).encode()


def dumps_without_memo(value: object) -> bytes:
    stream = io.BytesIO()
    pickler = pickle.Pickler(stream, PICKLE_PROTOCOL)
    pickler.fast = True
    pickler.dump(value)
    return stream.getvalue()


class SimulatedMachine:
    """Adapts a replicated object to the simulator, which needs canonical answers but no deduplication."""

    def __init__(self, owner: object, founding: bytes) -> None:
        self._machine = ReplicatedMachine(owner)
        self._machine.apply([Command(0, 0, founding)])
        self.state_hash = self._machine.state_hash or self._hash_of_attributes

    def apply(self, batch: Sequence[Command]) -> list[bytes]:
        return [self.query(command.data) for command in batch]

    def query(self, data: bytes) -> bytes:
        name, args, _ = pickle.loads(data)
        machine = self._machine
        declared = declared_by(type(machine.owner), name)
        answer = machine.run(data) if name in machine.commands else None
        try:
            return canonical(getattr(machine.owner, name)(*args) if answer is None else decode_result(answer, declared))
        except Exception as error:
            if not isinstance(error, (Refused, *declared)):
                raise
            return canonical(("refused", type(error).__name__, text_of(error)))

    def _hash_of_attributes(self) -> bytes:
        return hashlib.sha256(canonical(vars(self._machine.owner))).digest()

    def snapshot(self) -> list[bytes]:
        return self._machine.snapshot()

    def restore(self, pieces: Iterable[bytes]) -> None:
        self._machine.restore(pieces)


class SingleCopy:
    """The sequential reference model, which represents each state as a snapshot."""

    def __init__(self, machine: SimulatedMachine) -> None:
        self._machine = machine
        self._initial = tuple(machine.snapshot())

    def initial(self) -> tuple[bytes, ...]:
        return self._initial

    def step(self, state: Any, data: bytes) -> tuple[tuple[bytes, ...], bytes]:
        self._machine.restore(state)
        answer = self._machine.query(data)
        return tuple(self._machine.snapshot()), answer
