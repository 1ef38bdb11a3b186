"""The protocols that state machines written in Python implement, and the wrapper that calls them.

Engines and the simulator both call a machine through `CheckedMachine`, so the same rules apply in both.
"""

from __future__ import annotations

import itertools
import json
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias
lazy from collections.abc import Iterable, Iterator, Sequence

from tenure.errors import InvalidArgument, Refused

__all__ = ["Answer", "CheckedMachine", "Command", "HashedMachine", "SnapshotMachine", "StateMachine"]

Answer: TypeAlias = "bytes | Refused | None"

# Do not add, remove or edit methods of the classes in `__all__`, not even a docstring or the name of a local variable.
# A member stores a fingerprint of its machine's code, which includes the methods of every base class. After an edit,
# users' subclasses would count as changed code when they upgrade tenure. See `engine/_machines/fingerprint.py`.
# The import from `__future__` must stay too: without it, each class gets one more function, for its annotations.


@dataclass(slots=True)
class Command:
    """A committed command, as passed to `StateMachine.apply`.

    Attributes:
        index: its position in the log.
        term: the Raft term of its entry.
        data: the bytes that were proposed.
    """

    index: int
    term: int
    data: bytes


class StateMachine(Protocol):
    """The method that every state machine needs. tenure does not interpret the commands.

    A single thread calls the machine, one call at a time. Every member applies the same commands, so the machine must
    be deterministic: no clocks, random numbers or network access. Give each engine a new object, in its initial state.
    """

    def apply(self, batch: Sequence[Command]) -> Sequence[Answer]:
        """Apply committed commands in order and return one answer for each, in a list or a tuple.

        A batch has one command, unless the machine allows more with a `max_batch` attribute. Avoid `max_batch` on a
        machine without snapshots. If a batch raises, tenure cannot tell which command was at fault, so the member stops
        at every start.

        To reject a command, change nothing and raise or return `tenure.errors.Refused`. Only the caller that sent the
        command sees the error.

        Any other exception is a bug that may leave the state half changed, so all members skip that command. A machine
        with snapshots is restored from its last snapshot and replays the later commands. A machine without snapshots
        stops its member, which can be restarted.

        Args:
            batch: the commands, in the order of the log.

        Returns:
            For each command, bytes or None, which its sender receives, or a `Refused`.
        """
        ...


class SnapshotMachine(StateMachine, Protocol):
    """A state machine with snapshots. Members restart and catch up from them, so the log can be compacted."""

    def snapshot(self) -> Iterable[bytes]:
        """Return the whole state as any number of `bytes` pieces of any size. Called between two batches."""
        ...

    def restore(self, pieces: Iterable[bytes]) -> None:
        """Replace the current state with a snapshot. `pieces` lazily yields the pieces that `snapshot` returned.

        If the snapshot was a single piece or plain bytes, `pieces` can also be used as those bytes.
        """
        ...


class HashedMachine(StateMachine, Protocol):
    """A state machine whose state is compared between members. A member that differs from the leader stops."""

    def state_hash(self) -> bytes:
        """Return at least 8 bytes that are equal for equal states in every process, such as a `hashlib` digest.

        Called every few thousand entries, and when the member is idle.
        """
        ...


class WrongAnswer(TypeError):
    """`apply` has run to its end, but one of its `answers` has a wrong type."""

    def __init__(self, message: str, answers: Sequence[object] = ()) -> None:
        super().__init__(message)
        self.answers = answers


class CheckedMachine:
    """Wraps a state machine and checks its results. Exceptions propagate; an invalid result raises TypeError.

    Attributes:
        dumps: whether the machine takes snapshots.
        lacks: "snapshot" or "restore" if the machine has only the other one, which the engine then ignores.
        hashes: whether the machine has `state_hash`.
        max_batch: the most commands that one call of `apply` receives.
    """

    def __init__(self, machine: Any) -> None:
        """Wrap `machine`. Raises `InvalidArgument` if it has no `apply`, or its `max_batch` is not valid."""
        if not callable(getattr(machine, "apply", None)):
            raise refuse("has no method apply")
        has = {name: callable(getattr(machine, name, None)) for name in ("snapshot", "restore", "state_hash")}
        self.machine = machine
        self.dumps = has["snapshot"] and has["restore"]
        self.lacks = None if has["snapshot"] == has["restore"] else "restore" if has["snapshot"] else "snapshot"
        self.hashes = has["state_hash"]
        self.max_batch: int = getattr(machine, "max_batch", 1)
        if isinstance(self.max_batch, bool) or not isinstance(self.max_batch, int) or self.max_batch < 1:
            raise refuse(f"max_batch is {self.max_batch!r}, but must be a whole number of at least 1")

    @property
    def name(self) -> str:
        """The machine's class name, for messages."""
        return type(self.machine).__name__

    def apply(self, batch: list[Command]) -> Sequence[Answer]:
        """Apply `batch`, and return one answer for each command.

        A `Refused` that the machine raises becomes the answer of a single command. From a batch of several it
        propagates, since it is ambiguous there.
        """
        try:
            answers = self.machine.apply(batch)
        except Refused as refusal:
            if len(batch) > 1:
                raise
            return (refusal,)
        if not isinstance(answers, list | tuple):
            raise TypeError(f"apply returned {type(answers).__name__} instead of a list or a tuple")
        if len(answers) != len(batch):
            raise TypeError(f"apply returned {len(answers)} answers to {len(batch)} commands")
        for answer in answers:
            if answer is not None and not isinstance(answer, bytes | Refused):
                raise WrongAnswer(f"apply returned {type(answer).__name__} instead of bytes or None", answers)
        return answers

    def snapshot(self) -> list[bytes]:
        """Take a snapshot and return its pieces. Plain bytes count as one piece."""
        pieces = self.machine.snapshot()
        if isinstance(pieces, bytes):
            return [pieces]
        if isinstance(pieces, str | bytearray | memoryview):
            raise TypeError(f"snapshot returned {type(pieces).__name__} instead of pieces of bytes")
        taken = list(pieces)
        for piece in taken:
            if not isinstance(piece, bytes):
                raise TypeError(f"snapshot returned a piece of type {type(piece).__name__} instead of bytes")
        return taken

    def restore(self, pieces: Iterable[bytes]) -> None:
        """Restore the machine from the `pieces` of a snapshot."""
        rest = iter(pieces)
        begin = list(itertools.islice(rest, 2))
        self.machine.restore(itertools.chain(begin, rest) if len(begin) > 1 else SinglePiece(begin))

    def state_hash(self) -> bytes:
        """Return the machine's hash of its state."""
        said = self.machine.state_hash()
        if not isinstance(said, bytes) or len(said) < 8:
            raise TypeError(
                f"state_hash returned {said!r} instead of a digest of at least 8 bytes; do not use Python's hash(), "
                "which differs from process to process"
            )
        return said


class SinglePiece(bytes):
    """A snapshot of at most one piece that works both as bytes and as an iterator of pieces.

    `SnapshotMachine.restore` promises both uses, and a machine that relies on that could not open its snapshots without
    this class.
    """

    _pieces: Iterator[bytes]

    def __new__(cls, pieces: Sequence[bytes]) -> SinglePiece:
        self = super().__new__(cls, b"".join(pieces))
        self._pieces = iter(pieces)
        return self

    def __iter__(self) -> Iterator[bytes]:  # type: ignore[override]  # bytes give numbers
        return self._pieces

    def __next__(self) -> bytes:
        return next(self._pieces)


def refuse(why: str) -> InvalidArgument:
    """The error for a machine that cannot be used."""
    return InvalidArgument(f"state_machine: {why}", field="state_machine")


def refusal_to_bytes(refusal: Refused) -> bytes:
    """Encode a refusal for the caller that sent the command. It never raises: every member would stop.

    A detail that JSON cannot express becomes text.
    """
    details = getattr(refusal, "details", None)  # a subclass need not call the constructor of its base
    items = list(details.items()) if isinstance(details, dict) else []
    fields = ", ".join(f"{json.dumps(text_of(name))}: {json_of(value)}" for name, value in items)
    return f"[{json.dumps(text_of(refusal))}, {{{fields}}}]".encode()


def json_of(value: object) -> str:
    try:
        return json.dumps(value, default=str)
    except Exception:  # noqa: BLE001 - odd keys, a cycle, or whatever the value's own code raises
        return json.dumps(text_of(value))


def text_of(value: object) -> str:
    try:
        return str(value)
    except Exception:  # noqa: BLE001 - as above
        return f"<{type(value).__name__}>"


def refusal_from_bytes(data: bytes | None) -> Refused:
    """Decode the result of `refusal_to_bytes`."""
    message, details = json.loads(data) if data else ("", {})
    return Refused(message, **details)
