"""Recognizes a store that `tenure import --follow` has begun to fill, and has not switched over to.

Such a store has the import's checkpoint among its keys. It may lack keys and writes, and some keys do not expire.
Members import this module, so it needs no Redis client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._store.machine import KeyValueMachine
from tenure._store.views.held_state import Snapshot

if TYPE_CHECKING:
    from tenure._store.views.reading import View

__all__: list[str] = []

CHECKPOINT = b"tenure:import:checkpoint"  # in database 0 of a target that follows another server
COPYING = b"copying"  # in place of the checkpoint, while the keys belong to no position in the source's history
UNFINISHED = "an import with --follow has not switched over, so writes may be missing and some keys do not expire"
FINISH_IT = "switch over, after running `tenure import --follow` again if it has ended"


def has_unfinished_import(engine: object) -> bool:
    """Whether this member's own copy of the store has the checkpoint. It asks no other member."""
    machine = getattr(engine, "state_machine", None)
    return isinstance(machine, KeyValueMachine) and is_unfinished(machine.view)


def is_unfinished(view: View) -> bool:
    """The same for any replica."""
    return Snapshot(view).count(CHECKPOINT, CHECKPOINT + b"\0") > 0
