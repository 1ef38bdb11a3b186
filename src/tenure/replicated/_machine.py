"""`ReplicatedMachine`: the state machine around a user's object, and the bytes of its commands and answers.

    CALL      slot, number, index (see `_answers.py`), a pickle of (name, args, kwargs)
    CANCEL    slot, number, index: no copy of this request runs from now on
    ANNOUNCE  a pickle of (member id, its commands, initial values)

Refusals are ordinary answers here, so that the table keeps them and their class survives.
"""

from __future__ import annotations

import contextlib
import pickle
import struct
from typing import TYPE_CHECKING, Any

from tenure.config import refuse
from tenure.errors import OutcomeUnknown, Refused
from tenure.machine import refusal_from_bytes, refusal_to_bytes
from tenure.replicated._answers import FORGOTTEN, AnswerTable
from tenure.replicated._attributes import PROTOCOL, Attributes
from tenure.replicated._commands import commands_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from tenure.machine import Command
    from tenure.replicated._commands import Parameters

    Announced = Mapping[int, Mapping[str, Parameters]]

__all__ = ["CALL", "CANCEL", "CANCELLED", "HEAD", "ReplicatedMachine", "encode_call", "result_of"]

HEAD = struct.Struct("<BQQQ")
CALL, CANCEL, ANNOUNCE = b"CXA"
SNAPSHOT_FORMAT = b"tenure.replicated 1"

# The first byte of an answer. A result is a bare pickle.
RESULT, REFUSAL = pickle.PROTO[0], ord("!")
CANCELLED = b"x"


class ReplicatedMachine:
    """Applies calls to the user's object.

    Attributes:
        commands: the commands of this member's class.
        announced: the commands of each member that has ever started, by id. It is replaced, never changed.
    """

    def __init__(self, owner: object) -> None:
        self._shown_to_readers = owner  # the engine passes it to the functions of `read`
        self.owner = owner
        self.commands = commands_of(type(owner))
        if not self.commands:
            raise refuse(
                "factory", f"{type(owner).__name__} has no commands: mark the methods that change it with @command"
            )
        self.announced: Announced = {}
        self._methods = {name: getattr(type(owner), name) for name in self.commands}
        self._attributes = Attributes(owner)
        self._answers = AnswerTable()
        self.state_hash = self._state_hash if hasattr(owner, "state_hash") else None

    def _state_hash(self) -> bytes:
        """Before the first announcement, members may have different initial values."""
        owner: Any = self.owner
        digest: bytes = owner.state_hash() if self.announced else bytes(8)
        return digest

    def announcement(self, member_id: int) -> bytes:
        """Return the command by which this member announces itself. Any thread."""
        return bytes([ANNOUNCE]) + pickle.dumps((member_id, self.commands, self._attributes.unannounced()), PROTOCOL)

    def apply(self, batch: Sequence[Command]) -> tuple[bytes | None]:
        """See `StateMachine.apply`. A batch has one command."""
        command = batch[0]
        data = command.data
        if data[0] != CALL and data[0] != CANCEL:
            self._announce(data)
            return (None,)
        kind, slot, number, after_index = HEAD.unpack_from(data)
        answer = self._answers.find(slot, number, after_index)
        if answer is None:
            answer = self.run(data[HEAD.size :]) if kind == CALL else CANCELLED
            self._answers.add(slot, number, command.index, answer)
        return (answer,)

    def run(self, call: bytes) -> bytes:
        """Run the result of `encode_call`, and return the answer. After an exception, the engine rolls back."""
        name, args, kwargs = pickle.loads(call)
        method = self._methods.get(name)
        if method is None:
            raise LookupError(f"{type(self.owner).__name__} has no command {name}: run a version that has it")
        try:
            result = method(self.owner, *args, **kwargs)
        except Refused as refusal:
            return encode_refusal(refusal)
        return pickle.dumps(result, PROTOCOL)

    def _announce(self, data: bytes) -> None:
        if data[0] != ANNOUNCE:
            raise ValueError(
                "the log has a command that Replicated did not write: is this another machine's directory?"
            )
        member_id, commands, initial = pickle.loads(data[1:])
        self._attributes.adopt(initial)
        self.announced = {**self.announced, member_id: commands}

    def snapshot(self) -> list[bytes]:
        """See `SnapshotMachine.snapshot`."""
        return [SNAPSHOT_FORMAT, pickle.dumps(self.announced, PROTOCOL), self._answers.dump(), self._attributes.dump()]

    def restore(self, pieces: Iterable[bytes]) -> None:
        """See `SnapshotMachine.restore`."""
        rest = iter(pieces)
        if next(rest, None) != SNAPSHOT_FORMAT:
            raise ValueError("Replicated did not write this snapshot: is this another machine's directory?")
        announced, answers, attributes = rest
        self._attributes.load(attributes)
        self._answers.load(answers)
        self.announced = pickle.loads(announced)


def encode_call(name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """Raises `InvalidArgument` for arguments that members could not read."""
    try:
        call = pickle.dumps((name, args, kwargs), PROTOCOL)
        pickle.loads(call)
    except Exception as error:
        raise refuse("args", f"the arguments of {name} cannot be sent, since pickle fails for them: {error}") from error
    return call


def encode_refusal(refusal: Refused) -> bytes:
    """A subclass may have any constructor, so its fields are sent, each by itself: a bad one spoils no other."""
    state = object.__getstate__(refusal)
    attributes, slots = state if isinstance(state, tuple) else (state, {})
    fields = {}
    for name, value in {"__class__": type(refusal), "args": refusal.args, **(attributes or {}), **slots}.items():
        with contextlib.suppress(Exception):  # a refusal must not cause a rollback
            fields[name] = pickle.dumps(value, PROTOCOL)
    return bytes([REFUSAL]) + pickle.dumps((fields, refusal_to_bytes(refusal)), PROTOCOL)


def decode_refusal(answer: bytes) -> Refused:
    """The plain form stands in for the class, the message and the details where those cannot be unpickled."""
    fields, text = pickle.loads(answer[1:])
    plain = refusal_from_bytes(text)
    try:
        cls = pickle.loads(fields.pop("__class__"))
        refusal: Refused = cls.__new__(cls)
    except Exception:  # noqa: BLE001 - also if only a later version has the class
        return plain
    object.__setattr__(refusal, "args", plain.args)  # it may be a frozen dataclass
    vars(refusal).update(details=plain.details)
    for name, data in fields.items():
        with contextlib.suppress(Exception):
            object.__setattr__(refusal, name, pickle.loads(data))
    return refusal


def result_of(answer: bytes) -> Any:
    """Return the result in an answer, or raise its error."""
    if answer[0] == RESULT:
        try:
            return pickle.loads(answer)
        except Exception as error:
            raise OutcomeUnknown(f"the command took effect, but its result cannot be unpickled: {error}") from error
    if answer[0] == REFUSAL:
        raise decode_refusal(answer)
    assert answer == FORGOTTEN
    raise OutcomeUnknown(
        "the call is too old for the table of answers, or its result too large: it may have taken effect, but does not "
        "run again"
    )
