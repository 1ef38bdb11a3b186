"""The faults that can strike at one step of a procedure."""

from dataclasses import dataclass

from tests.virtual_time.driver.world import Step

from tenure import errors


@dataclass(frozen=True)
class Fault:
    step: Step  # the kind of step that it counts
    is_lasting: bool = False  # whether the following steps of that kind fail too, for a few seconds
    is_power_cut: bool = False
    strikes_all_members: bool = False


# What `Status.failure` must say if a member fails at such a step.
FAILURE_CAUSES = {
    Step.DISK_SPACE: errors.DiskFull.code,
    Step.DISK_ACCESS: errors.StorageError.code,
    Step.THREAD: "memory",
    Step.DESCRIPTOR: "too_many_open_files",
    Step.ALLOCATION: "memory",
}

FAULTS = {
    "kill": Fault(Step.DISK_CHANGE),
    "power_cut": Fault(Step.DISK_CHANGE, is_power_cut=True),
    "blackout": Fault(Step.DISK_CHANGE, is_power_cut=True, strikes_all_members=True),
    "disk_full": Fault(Step.DISK_SPACE, is_lasting=True),
    "disk_error": Fault(Step.DISK_ACCESS),
    "thread": Fault(Step.THREAD),
    "threads": Fault(Step.THREAD, is_lasting=True),
    "descriptor": Fault(Step.DESCRIPTOR),
    "descriptors": Fault(Step.DESCRIPTOR, is_lasting=True),
    "allocation": Fault(Step.ALLOCATION),
}
