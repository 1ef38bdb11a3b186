"""A deterministic cluster simulator, operation histories, and a linearizability checker.

Use this public API to test your own deployments and histories. See `docs/testing.md`.
"""

from tenure.machine import Command, StateMachine
from tenure.sim.history import HistoryError, HistoryWriter, Operation, read_history, write_history
from tenure.sim.hunting import Failure, hunt
from tenure.sim.linearizability import Report, Verdict, Violation, check
from tenure.sim.machines import MachineViolation, Read, Workload, Write
from tenure.sim.profile import PROFILES, Profile
from tenure.sim.scenarios import SCENARIOS, Scenario
from tenure.sim.schedule import Fault, Schedule
from tenure.sim.sequential import SequentialModel
from tenure.sim.shrinking import shrink
from tenure.sim.simulation import GUARDS, InvariantViolation, Simulation, SimulationReport, StaleHistory

__all__ = [
    "GUARDS",
    "PROFILES",
    "SCENARIOS",
    "Command",
    "Failure",
    "Fault",
    "HistoryError",
    "HistoryWriter",
    "InvariantViolation",
    "MachineViolation",
    "Operation",
    "Profile",
    "Read",
    "Report",
    "Scenario",
    "Schedule",
    "SequentialModel",
    "Simulation",
    "SimulationReport",
    "StaleHistory",
    "StateMachine",
    "Verdict",
    "Violation",
    "Workload",
    "Write",
    "check",
    "hunt",
    "read_history",
    "shrink",
    "write_history",
]
