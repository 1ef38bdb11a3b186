"""Gives a member's stores the facts from which their leaders decide whether the default memory limit keeps a reserve.

It also copies the decisions to the file `version`, for older releases. See docs/internals/design/0021-eviction.md.
"""

import contextlib
from pathlib import Path
lazy from collections.abc import Callable, Iterable, Sequence

from tenure._store.machine import KeyValueMachine
from tenure._store.memory_reserve import prepare_reserve_decision, review_reserve_decision
from tenure.engine._directory.paths import has_member_files
from tenure.engine._directory.version_file import ReserveNote, note_build, read_reserve_note
from tenure.engine._notices import memory_limit
from tenure.errors import StorageError
lazy from tenure._host.python.group_core import GroupCore

# The share of the safe size above which an undecided store gives up its reserve.
OUTGROWN_FRACTION = 0.5
OUTGROWN_FRACTION_WITH_RESERVE = 1.1  # a full store is slightly above its limit


class MemoryReserve:
    """Belongs to one member, and must be created before anything is written to its directory. Not thread-safe.

    Attributes:
        safe_bytes: each group's default limit with a reserve.
        machine_bytes: each group's default limit without one.
    """

    def __init__(self, directory: str, *, sync: bool) -> None:
        self._directory, self._sync = directory, sync
        self._note = read_reserve_note(directory) if has_member_files(Path(directory)) else ReserveNote.KEPT
        self._stores: list[KeyValueMachine] = []
        self._last_indexes: list[int] | None = None  # where each group's log ended at the first check
        self.safe_bytes = self.machine_bytes = 0

    def prepare(self, machines: Sequence[object], total_bytes: Callable[..., int]) -> None:
        """Divide `total_bytes(keeps_reserve=...)` among the groups. Must be called before the host starts."""
        self.safe_bytes, self.machine_bytes = (
            max(total_bytes(keeps_reserve=keeps) // len(machines), 1) for keeps in (True, False)
        )
        ran_without_reserve = self._note is ReserveNote.GIVEN_UP_BY_OLDER_RELEASE or (
            self._note is ReserveNote.KEPT_BY_OLDER_RELEASE
            and memory_limit.physical_bytes() < memory_limit.host_bytes()  # that release saw only the host's memory
        )
        had_reserve = self._note in {ReserveNote.KEPT, ReserveNote.KEPT_BY_OLDER_RELEASE} and not ran_without_reserve
        fraction = OUTGROWN_FRACTION_WITH_RESERVE if had_reserve else OUTGROWN_FRACTION
        self._stores = [machine for machine in machines if isinstance(machine, KeyValueMachine)]
        for store in self._stores:
            prepare_reserve_decision(
                store,
                machine_bytes=self.machine_bytes,
                outgrown_bytes=int(self.safe_bytes * fraction),
                ran_without_reserve=ran_without_reserve,
            )

    def write_version_file(self) -> None:
        """Record this version of tenure, and keep what the file said about the reserve."""
        note_build(self._directory, sync=self._sync, reserve=self._note)

    def check(self, cores: Iterable[GroupCore]) -> None:
        """Update the file once all groups have decided. The caller must still hold the directory lock."""
        if not self._stores:
            return
        gauges = [core.gauges() for core in cores]
        self._last_indexes = self._last_indexes or [group["last_index"] for group in gauges]
        keeps = [
            review_reserve_decision(store) if group["applied_index"] >= last_index else None
            for store, group, last_index in zip(self._stores, gauges, self._last_indexes, strict=True)
        ]
        if None not in keeps and (note := ReserveNote.KEPT if all(keeps) else ReserveNote.GIVEN_UP) is not self._note:
            with contextlib.suppress(StorageError):  # the next check tries again
                note_build(self._directory, sync=self._sync, reserve=note)
                self._note = note
