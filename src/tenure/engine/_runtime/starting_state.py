"""Brings a state machine that is written in Python into the state on top of which its log is applied.

That is the last snapshot, or else the initial state that the directory has stored. Without either, the object must be
new: a directory of an earlier release has no initial state, and a machine without snapshots cannot be reset.
"""

from __future__ import annotations

import contextlib
import weakref
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger
from tenure.config import refuse
from tenure.engine._directory import initial_state_file
from tenure.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure._host.python.machine_edge import MachineEdge
    from tenure.machine import CheckedMachine

__all__ = ["start_machine"]

logger = get_logger("tenure.engine")

started: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()  # by id: they need not be hashable


def start_machine(machine: CheckedMachine, edge: MachineEdge, directory: str, *, sync: bool) -> tuple[int, list[bytes]]:
    """Return the index that the machine has reached, and if that is 0, the snapshot to which a rollback returns."""
    is_reused = started.get(id(machine.machine)) is machine.machine
    index, initial = 0, []
    if (found := edge.start_with()) is not None:
        index = found[0]
        with refusing(f"restore raised an exception for the snapshot at index {index}:"):
            machine.restore(found[1])
    elif machine.dumps:
        with refusing("snapshot raised"):
            initial = machine.snapshot()
        if not edge.has_log and not is_reused:
            initial_state_file.write(directory, initial, sync=sync)
        elif (stored := initial_state_file.read(directory)) is not None:
            if stored != initial:
                path = f"{directory}/{initial_state_file.FILE_NAME}"
                remedy = ". Let restore accept that snapshot, or delete the file to begin with this object's own state"
                with refusing(f"restore raised an exception for {path}:", remedy):
                    machine.restore(stored)
            initial = stored
        elif is_reused:
            warn_of_reuse(machine, f"{directory} has no earlier state to reset it to")
    elif is_reused:
        warn_of_reuse(machine, "it cannot be reset without snapshot and restore")
    with contextlib.suppress(TypeError):  # its `__slots__` allow no weak reference
        started[id(machine.machine)] = machine.machine
    return index, initial


@contextlib.contextmanager
def refusing(what: str, remedy: str = "") -> Iterator[None]:
    """Turn an exception of the machine into a refusal to start."""
    try:
        yield
    except StorageError:
        raise
    except Exception as error:
        raise refuse("state_machine", f"{what} {type(error).__name__}: {error}{remedy}") from error


def warn_of_reuse(machine: CheckedMachine, why: str) -> None:
    logger.warning(
        "another engine has used this %s, and %s. The log is applied on top of what it holds, so commands may count "
        "twice: give each engine a new object",
        machine.name,
        why,
        extra={"event": "machine_reused"},
    )
