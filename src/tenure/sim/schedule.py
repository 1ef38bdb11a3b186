"""`Schedule`: a record of a run's random decisions, namely its faults, client calls and message faults.

A schedule can be replayed in whole or in part. Get one from `Simulation(..., record=True).run(...).schedule`, and pass
it to `Simulation.replay`. Other random values, such as disk and network latencies, are derived from the seed. They come
from separate random streams, so removing one decision does not affect the others. You can also script the faults:
`Simulation(..., faults=[...])` injects exactly those faults, while client calls stay random.

Members are numbered from 1. Times are in nanoseconds on the simulator's global clock, which starts at `START_NS`.
"""

import dataclasses
import json
from dataclasses import dataclass
from typing import Any
lazy from collections.abc import Iterable

from tenure._dev.proof.simulator import MESSAGES, OPERATIONS, VIAS
from tenure.sim.profile import FAULTS, MS, Profile
lazy from tenure.sim.machines import Workload

__all__ = ["ABSENT", "START_NS", "Call", "Fate", "Fault", "Schedule"]

START_NS = 1_000_000_000
ABSENT = -(1 << 63)
EVERYBODY = 0
DIRECTIONS = ("both", "out", "in")
DROPPED, DUPLICATED, HELD = 1, 2, 4
CHANGES = ("add", "remove", "update", "add-learner")  # in the order of the core's ChangeKind
TRANSITIONS = ("auto", "implicit", "explicit")
KINDS: dict[str, int] = {name: number for number, name in OPERATIONS.items()}

type Record = dict[str, int]


def format_ms(ns: int) -> str:
    """Format a duration in milliseconds."""
    return f"{ns / MS:.3f} ms"


@dataclass(frozen=True, kw_only=True)
class Fault:
    """A fully specified fault or operator action. `kind` is one of `FAULTS`.

    The meaning of the other fields depends on the kind:

    - `other` is the member at the far end of a cut or slow link (0 for all members), or the target of a transfer.
    - `value` is the length of a pause, the size of a clock jump, or the delay of a late lease extension. For a crash,
      it determines how many unsynced writes survive. For a slow link, it is the time taken to send each non-empty
      append, and 0 blocks the link until the fault ends.
    - `rate_ppm` and `reading_ns` set the clock's rate error and its reading, either immediately or after a reboot. If
      `reading_ns` is 0, the machine is not rebooted.

    Use `Fault.membership` to build a membership change.
    """

    kind: str
    at_ns: int
    member: int
    other: int = EVERYBODY
    direction: str = "both"
    from_ns: int = 0
    until_ns: int = 0
    value: int = 0
    rate_ppm: int = 0
    reading_ns: int = 0

    @classmethod
    def membership(cls, at_ns: int, member: int, *changes: str, transition: str = "auto") -> Fault:
        """Return a fault that asks for a membership change.

        Args:
            at_ns: the simulated time of the request.
            member: the id of the member that gets the request, which should be the leader.
            *changes: steps such as "add 4", "add-learner 4" or "remove 2". Pass no steps to make the group leave its
                joint configuration.
            transition: how the group passes through a joint configuration: "auto", "implicit" or "explicit".
        """
        value = 0
        for number, change in enumerate(changes):
            kind, _, id_ = change.partition(" ")
            value |= ((CHANGES.index(kind) + 1) << 4 | int(id_)) << (8 * number)
        direction = DIRECTIONS[TRANSITIONS.index(transition)]
        return cls(kind="change", at_ns=at_ns, member=member, value=value, direction=direction)

    @property
    def changes(self) -> tuple[str, ...]:
        """The steps of a membership change."""
        steps, remaining = [], self.value
        while remaining:
            steps.append(f"{CHANGES[(remaining >> 4 & 15) - 1]} {remaining & 15}")
            remaining >>= 8
        return tuple(steps)

    @property
    def transition(self) -> str:
        """How a membership change uses a joint configuration: "auto", "implicit" or "explicit"."""
        return TRANSITIONS[DIRECTIONS.index(self.direction)]

    def compiled(self) -> Record:
        """Convert to the compiled simulator's form."""
        return {
            **self.__dict__,
            "kind": FAULTS.index(self.kind),
            "member": self.member - 1,
            "other": self.other - 1,
            "direction": DIRECTIONS.index(self.direction),
            "from_ns": self.from_ns or self.at_ns,
        }

    @classmethod
    def of(cls, record: Record) -> Fault:
        """Build a fault from the compiled simulator's `record`."""
        fields: dict[str, Any] = dict(record)
        fields["kind"] = FAULTS[record["kind"]]
        fields["member"] += 1
        fields["other"] += 1
        fields["direction"] = DIRECTIONS[record["direction"]]
        return cls(**fields)

    def __str__(self) -> str:
        text = f"{format_ms(self.at_ns - START_NS)}: {self.kind} of member {self.member}"
        if self.kind in ("partition", "slow_link", "transfer"):
            text += f", other {self.other or 'all'}, {self.direction}"
        if self.kind == "change":
            text += f": {', '.join(self.changes) or 'leave the joint configuration'} ({self.transition})"
        if self.until_ns:
            text += f", for {format_ms(self.until_ns - self.at_ns)}"
        if self.kind in ("pause", "clock_jump", "late_extension"):
            text += f", {format_ms(self.value)}"
        if self.kind == "slow_link" and self.value:
            text += f", {format_ms(self.value)} for each append"
        if self.rate_ppm:
            text += f", rate {self.rate_ppm:+d} ppm"
        return text


@dataclass(frozen=True, kw_only=True)
class Call:
    """A client request. `id` also seeds the request's random choices. `ABSENT` represents a missing value."""

    id: int
    client: int
    at_ns: int
    deadline_ns: int
    kind: str
    key: int
    value: int
    expected: int
    via: str
    target: int

    def compiled(self) -> Record:
        """Convert to the compiled simulator's form."""
        return {**self.__dict__, "kind": KINDS[self.kind], "via": VIAS.index(self.via), "target": self.target - 1}

    @classmethod
    def of(cls, record: Record) -> Call:
        """Convert from the compiled simulator's record."""
        fields: dict[str, Any] = dict(record)
        fields["kind"] = OPERATIONS[record["kind"]]
        fields["via"] = VIAS[record["via"]]
        fields["target"] += 1
        return cls(**fields)

    def __str__(self) -> str:
        argument = "" if self.kind in ("get", "del") else f" {self.value}"
        text = (
            f"{format_ms(self.at_ns - START_NS)}: client {self.client} asks member {self.target}: {self.kind}{argument}"
        )
        return f"{text} of key {self.key}" + (f" by {self.via}" if self.kind == "get" else "")


@dataclass(frozen=True, kw_only=True)
class Fate:
    """A message fault. It affects the first message of type `type` sent from `from_` to `to` at or after `at_ns`.

    `what` is a bit mask of `DROPPED`, `DUPLICATED` and `HELD` (delayed by an extra `held_ns`). If several such messages
    are sent at the same instant, `nth` selects one of them, counting from 0.
    """

    at_ns: int
    from_: int
    to: int
    type: str
    what: int
    held_ns: int = 0
    nth: int = 0

    def compiled(self) -> Record:
        """Convert to the compiled simulator's form."""
        return {
            **self.__dict__,
            "from_": self.from_ - 1,
            "to": self.to - 1,
            "type": MESSAGES.index(self.type),
        }

    @classmethod
    def of(cls, record: Record) -> Fate:
        """Convert from the compiled simulator's record."""
        fields: dict[str, Any] = dict(record)
        fields["from_"] += 1
        fields["to"] += 1
        fields["type"] = MESSAGES[record["type"]]
        return cls(**fields)

    def __str__(self) -> str:
        names = {DROPPED: "dropped", DUPLICATED: "duplicated", HELD: f"held back for {format_ms(self.held_ns)}"}
        effects = " and ".join(name for bit, name in names.items() if self.what & bit)
        return f"{format_ms(self.at_ns - START_NS)}: the next {self.type} from {self.from_} to {self.to} is {effects}"


@dataclass(frozen=True, kw_only=True)
class Schedule:
    """A recorded run that can be replayed."""

    seed: int
    profile: Profile
    guards_off: tuple[str, ...] = ()
    invariants: bool = True
    end_ns: int
    faults: tuple[Fault, ...] = ()
    calls: tuple[Call, ...] = ()
    fates: tuple[Fate, ...] = ()
    workload: Workload | None = None  # `dump` omits the workload

    def compiled(self) -> tuple[list[Record], list[Record], list[Record]]:
        """Convert to the compiled simulator's form."""
        return _compile_all(self.faults), _compile_all(self.calls), _compile_all(self.fates)

    @property
    def size(self) -> int:
        """The number of recorded decisions: faults, client calls and message faults."""
        return len(self.faults) + len(self.calls) + len(self.fates)

    def dump(self) -> str:
        """Serialize the schedule to a JSON string that `load` can read. The workload is not included."""
        fields = dataclasses.asdict(dataclasses.replace(self, workload=None))
        del fields["workload"]
        return json.dumps(fields, indent=1)

    @classmethod
    def load(cls, text: str) -> Schedule:
        """Parse a schedule from `text`, the output of `dump`."""
        fields: dict[str, Any] = json.loads(text)
        return cls(
            seed=fields["seed"],
            profile=Profile(**fields["profile"]),
            guards_off=tuple(fields["guards_off"]),
            invariants=fields["invariants"],
            end_ns=fields["end_ns"],
            faults=tuple(Fault(**record) for record in fields["faults"]),
            calls=tuple(Call(**record) for record in fields["calls"]),
            fates=tuple(Fate(**record) for record in fields["fates"]),
        )

    def describe(self) -> str:
        """List the decisions in chronological order, as text."""
        timed: list[Fault | Call | Fate] = [*self.faults, *self.calls, *self.fates]
        timed.sort(key=lambda one: one.at_ns)
        head = f"{self.profile.members} members, {format_ms(self.end_ns - START_NS)}, seed {self.seed}"
        off = f", without {', '.join(self.guards_off)}" if self.guards_off else ""
        return "\n".join([head + off, *map(self._format_line, timed)])

    def _format_line(self, one: Fault | Call | Fate) -> str:
        if self.workload is None or not isinstance(one, Call):
            return str(one)
        request = self.workload.request(self.seed, one.id)
        heading = f"{format_ms(one.at_ns - START_NS)}: client {one.client} asks member {one.target}"
        return f"{heading}: {request}" + (f" by {one.via}" if one.kind == "get" else "")


def _compile_all(decisions: Iterable[Fault | Call | Fate]) -> list[Record]:
    return [decision.compiled() for decision in decisions]
