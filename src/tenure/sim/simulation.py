"""`Simulation`: runs the real Raft core in a seeded, simulated cluster, and checks the result.

    report = Simulation(seed=7, profile=PROFILES["swarm"]).run(operations=20_000)
    assert report.ok, report.explain()

Pass a `workload` to run your own state machine instead of the built-in registers (see `tenure.sim.machines`).

`run` simulates in compiled code without the GIL, checks the invariants after every event, and passes the history to the
linearizability checker. A Simulation is not thread-safe, but separate simulations can run in parallel.
"""

import dataclasses
from dataclasses import dataclass, field
lazy from collections.abc import Iterable, Sequence

from tenure._dev.proof.simulator import Simulator
from tenure.sim.history import Operation, OpName, StatusName, Value
from tenure.sim.machines import Bridge, MachineViolation
from tenure.sim.schedule import Call, Fate, Fault, Schedule
lazy from tenure.sim.machines import Workload
lazy from tenure.sim.profile import Profile

__all__ = ["GUARDS", "InvariantViolation", "Simulation", "SimulationReport", "StaleHistory"]

# The guards that can be disabled in the simulator's build of the core, and each guard's bit number.
GUARDS: dict[str, int] = {
    "H01": 1,
    "H02": 2,
    "H03": 3,
    "H04": 4,
    "H05": 5,
    "H06": 6,
    "H07": 7,
    "H08": 8,
    "H10": 10,
    "H11": 11,
    "H12": 12,
    "H13": 13,
    "H14": 14,
    "H15": 15,
    "H16": 16,
    "H17": 17,
    "H18": 18,
    "H19": 19,
    "H20": 20,
    "H22": 22,
    "H23": 23,
    "H26": 26,
    "H27": 27,
    "H32": 32,
    "H33": 33,
    "H34": 34,
    "H35": 35,
    "H65": 58,
    "H66": 42,
    "H67": 43,
    "H68": 68,
    "H69": 69,
    "H70": 70,
    "H71": 71,
    "H72": 72,
    "H73": 73,
    "H74": 74,
    "H75": 75,
    "H76": 76,
    "H77": 77,
    "H78": 78,
    # guards for read grants
    "H36": 36,
    "H37": 37,
    "H38": 38,
    "H39": 39,
    "H40": 48,
    "H41": 49,
    "H42": 50,
    "H43": 52,
    "H44": 53,
    "H45": 55,
    "H46": 56,
    # guards for request evaluation on the leader
    "S01": 41,
    "S04": 44,
    "S05": 45,
    "S06": 46,
    "S07": 47,
    "S11": 51,
    "S14": 54,
    "S19": 59,
    "S20": 60,
    "S21": 79,
    "S22": 80,
}

# Deliberate bugs that can be enabled in the simulated host, to verify that the checks catch them. Some only stall the
# group without breaking an invariant. Those are caught because a run fails if no operation succeeds for too long.
PLANTED_BUGS: dict[str, int] = {
    "lost-wakeup": 40,
    "lease-by-progress": 57,
    "slow-leader-stays": 62,
    "backlog-stays": 63,
    "no-mark": 61,
}
_SWITCHES = {**GUARDS, **PLANTED_BUGS}

FOREVER_NS = 1 << 62

type Row = tuple[int, OpName, int, int, int | None, int | None, int, int, StatusName, str, int]


@dataclass(frozen=True)
class InvariantViolation:
    """A failed invariant, and the simulated time of the failure."""

    at_ns: int
    event: int
    what: str
    member: int
    other: int
    a: int
    b: int

    def __str__(self) -> str:
        return f"{self.at_ns / 1e6:.3f} ms: {self.what} (member {self.member}, other {self.other}, {self.a}, {self.b})"


@dataclass(frozen=True)
class StaleHistory:
    """Reports that the client history for a key is not linearizable."""

    key: int
    operation: Operation | None

    def __str__(self) -> str:
        return f"the history of key {self.key} is not linearizable; stuck at {self.operation}"


type Finding = InvariantViolation | StaleHistory | MachineViolation


def _row_to_operation(row: Row) -> Operation:
    client, op, key, value, expected, out, call_ns, ret_ns, status, _, _ = row
    answered = status == "ok"
    result: str | int | bool | None = None
    if answered and op == "get":
        result = None if out is None else str(out)
    elif answered and op == "cas":
        result = out == 1
    elif answered and op != "set":
        result = out
    argument: Value = None
    if op == "cas":
        argument = (None if expected is None else str(expected), str(value))
    elif op == "set":
        argument = str(value)
    elif op == "incr":
        argument = value
    return Operation(f"c{client}", op, f"k{key}", argument, result, call_ns, ret_ns if answered else None, status)


@dataclass(frozen=True)
class SimulationReport:
    """The result of a run. `history` may be long, so it is built on demand."""

    seed: int
    violations: tuple[Finding, ...]
    undecided_keys: tuple[int, ...]
    counters: dict[str, int]
    simulated_ns: int
    fingerprint: int
    trace: list[str]
    _world: Schedule = field(repr=False, compare=False)
    _simulator: Simulator = field(repr=False, compare=False)

    @property
    def ok(self) -> bool:
        """Whether no violation was found and the checker reached a verdict for every key."""
        return not self.violations and not self.undecided_keys

    @property
    def history(self) -> list[Operation]:
        """The clients' operations so far, in the form that `check` and `write_history` take."""
        return [_row_to_operation(row) for row in self._simulator.history()]

    @property
    def schedule(self) -> Schedule:
        """The run so far, as a replayable `Schedule`. Requires `record=True`, unless the run is itself a replay."""
        faults, calls, message_faults = self._simulator.record()
        return dataclasses.replace(
            self._world,
            end_ns=self.simulated_ns,
            faults=tuple(map(Fault.of, faults)),
            calls=tuple(map(Call.of, calls)),
            fates=tuple(map(Fate.of, message_faults)),
        )

    @property
    def passing_keys(self) -> list[int]:
        """The number of short-lived keys (TTL up to a minute) on each member, if the profile runs a store."""
        return self._simulator.passing_keys()

    def explain(self) -> str:
        """Describe the violations and, if the run was traced, its last events."""
        lines = [f"seed {self.seed}: {len(self.violations)} violations, undecided keys {list(self.undecided_keys)}"]
        return "\n".join([*lines, *map(str, self.violations), *self.trace[-200:]])


class Simulation:
    """One simulated cluster. The same seed, profile and guards give the same run.

    `guards_off` names safety mechanisms to disable, by hazard id, such as "H12" (see docs/internals/lease-safety.md).
    They can only be disabled in the simulator. With `invariants=False`, only the client history is checked, so the run
    continues past any invariant violation but is otherwise identical. `trace=True` keeps the last few thousand events
    as text.
    """

    def __init__(
        self,
        seed: int,
        profile: Profile,
        guards_off: Iterable[str] = frozenset(),
        *,
        invariants: bool = True,
        trace: bool = False,
        record: bool = False,
        faults: Sequence[Fault] | None = None,
        workload: Workload | None = None,
    ) -> None:
        """Prepare a run.

        Args:
            seed: determines every random decision.
            profile: describes the group, the clients and the faults to simulate.
            guards_off: the names of safety mechanisms to switch off.
            invariants: whether to check invariants as well as the clients' history.
            trace: whether to include an event trace in the report.
            record: whether the run is recorded, so that it can be replayed and shrunk.
            faults: the faults to inject, or None for random ones.
            workload: your own state machine and requests, or None for the built-in ones.
        """
        self._begin(
            Schedule(
                seed=seed,
                profile=profile if workload is None else workload.world(profile),
                guards_off=tuple(sorted(set(guards_off))),
                invariants=invariants,
                end_ns=0,
                workload=workload,
            ),
            trace,
            record,
            None if faults is None else [fault.compiled() for fault in faults],
            None,
        )

    @classmethod
    def replay(cls, schedule: Schedule, *, trace: bool = False, record: bool = False) -> Simulation:
        """Return a simulation that replays a recorded run. Call `run()` to play it to the end.

        Args:
            schedule: a recorded or shrunk run.
            trace: whether to include an event trace in the report.
            record: whether the run is recorded, so that it can be replayed and shrunk.
        """
        simulation = cls.__new__(cls)
        simulation._begin(schedule, trace, record, None, schedule.compiled())
        return simulation

    def _begin(
        self,
        world: Schedule,
        trace: bool,
        record: bool,
        script: list[dict[str, int]] | None,
        replay: tuple[list[dict[str, int]], list[dict[str, int]], list[dict[str, int]]] | None,
    ) -> None:
        unknown = set(world.guards_off) - set(_SWITCHES)
        if unknown:
            raise ValueError(f"no such guards: {', '.join(sorted(unknown))}")
        self.seed = world.seed
        self._world = world
        self._traced = trace
        self._is_replay = replay is not None
        bits = sum(1 << _SWITCHES[name] for name in world.guards_off)
        self._bridge = None if world.workload is None else Bridge(world.workload, world.seed)
        self._simulator = Simulator(
            world.seed,
            world.profile.compiled(),
            bits,
            world.invariants,
            trace,
            record,
            replay=replay,
            script=script,
            machines=self._bridge,
        )

    def run(self, *, operations: int | None = None, until_ns: int | None = None) -> SimulationReport:
        """Run until a limit is reached or a violation is found, and return a `SimulationReport`.

        Args:
            operations: stop once this many client operations have completed in total.
            until_ns: stop at this simulated time.

        Raises:
            ValueError: neither limit was given, and the simulation is not a replay.
        """
        if self._is_replay and operations is None and until_ns is None:
            until_ns = self._world.end_ns
        if operations is None and until_ns is None:
            raise ValueError("either operations or until_ns is required")
        simulator = self._simulator
        simulator.run(FOREVER_NS if operations is None else operations, FOREVER_NS if until_ns is None else until_ns)
        violations: list[Finding] = [InvariantViolation(*fields) for fields in simulator.violations()]
        undecided = self._check_history(violations) if self._bridge is None else self._check_machines(violations)
        return SimulationReport(
            seed=self.seed,
            violations=tuple(violations),
            undecided_keys=tuple(undecided),
            counters=simulator.counters(),
            simulated_ns=simulator.now_ns,
            fingerprint=simulator.fingerprint(),
            trace=simulator.trace() if self._traced else [],
            _world=self._world,
            _simulator=simulator,
        )

    def _check_history(self, violations: list[Finding]) -> list[int]:
        check_code, key, operation, _, undecided = self._simulator.check()
        if check_code == 1:
            violations.append(StaleHistory(key, _row_to_operation(self._simulator.history()[operation])))
        elif check_code < 0:
            raise RuntimeError(f"the checker rejected the history at operation {operation} (error code {check_code})")
        return undecided

    def _check_machines(self, violations: list[Finding]) -> list[int]:
        assert self._bridge is not None
        violations.extend(self._bridge.judge(self._simulator.history(), self._simulator.now_ns))
        return []
