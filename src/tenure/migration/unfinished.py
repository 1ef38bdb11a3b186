"""Detects a store in which `tenure import --follow` has started but not yet switched over.

Such a store contains the import's checkpoint key. It may be missing data, and some of its keys do not expire. This
module is also loaded by cluster members, so it must not depend on a Redis client.
"""

from tenure._store.machine import KeyValueMachine
from tenure._store.views.held_state import Snapshot
lazy from tenure._store.views.reading import View

__all__: list[str] = []

CHECKPOINT_KEY = b"tenure:import:checkpoint"  # in database 0 of a target that follows another server
# Stored in place of a checkpoint during a bulk copy, when the data does not correspond to any replication offset.
COPYING = b"copying"
UNFINISHED_IMPORT_MESSAGE = (
    "an import with --follow has not switched over, so writes may be missing and some keys do not expire"
)
STILL_WRITING_MESSAGE = "clients are still writing to the source; waiting for them to stop before switching over"
FINISH_IMPORT_HINT = "switch over (if `tenure import --follow` has exited, run it again first)"


def has_unfinished_import(engine: object) -> bool:
    """Whether this member's local copy contains the checkpoint. No other member is contacted."""
    machine = getattr(engine, "state_machine", None)
    return isinstance(machine, KeyValueMachine) and is_unfinished(machine.view)


def is_unfinished(view: View) -> bool:
    """Whether `view` contains the checkpoint."""
    return Snapshot(view).count(CHECKPOINT_KEY, CHECKPOINT_KEY + b"\0") > 0
