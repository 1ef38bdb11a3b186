"""Describes one simulated run, and its result."""

import json
import shlex
from dataclasses import dataclass, field

COMMAND = ".venv/bin/python -m tests.virtual_time"
UNREACHABLE_STEP = 10**9


@dataclass(frozen=True)
class Case:
    search: str  # such as "random" or "steps"
    seed: int = 0
    series: str = ""  # "PROCEDURE/FAULT", for the search "steps"
    step: int = 0  # where the series' fault strikes; with 0, the run only counts the steps
    only: str = ""  # names of the deployments, workloads, faults or episodes to choose from, separated by commas
    faults: str = "all"  # or "none", or the numbers of the faults to keep, separated by commas
    plant: str = ""  # a bug from driver/planted, for testing the checks

    def __str__(self) -> str:
        return f"{self.series}/{self.step}" if self.series else f"{self.search} {self.seed}"

    def request(self) -> bytes:
        """Encode the case for `sim_fork_for_each_request` in library/control.c."""
        fields = {name: value for name, value in vars(self).items() if name != "step"}
        return f"{self.seed} {self.step or UNREACHABLE_STEP} {json.dumps(fields)}\n".encode()

    def replay_command(self) -> str:
        arguments = [self.search, str(self) if self.series else str(self.seed)]
        if self.series and self.seed:
            arguments += ["--seed", str(self.seed)]
        for name in ("only", "faults", "plant"):
            if getattr(self, name) != getattr(Case, name):
                arguments += [f"--{name}", getattr(self, name)]
        return f"{COMMAND} {shlex.join(arguments)} --trace"


@dataclass(frozen=True)
class Violation:
    check: str  # what the check has found, in the same words in every run
    subject: str = ""  # separates the failures of a general check, such as the type of an unexpected exception
    details: str = ""

    def __str__(self) -> str:
        return f"{self.check}: {self.subject}" if self.subject else self.check


@dataclass(frozen=True)
class Result:
    case: Case
    violations: list[Violation]
    trace: str
    processor_s: float
    simulated_s: float = 0
    hashes: str = ""  # of the schedule, and of all data that was sent or written
    steps: int = 0  # how many steps were counted towards the series' fault
    counts: dict[str, int] = field(default_factory=dict)
