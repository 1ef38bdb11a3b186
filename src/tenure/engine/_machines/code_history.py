"""Persists which code has applied the log, so that a restarted member knows what it may skip, and how its vote counts.

    code-note   the term and fingerprint from the last applied code note, a log entry that records which code the
                leader runs (see `_host/machines/code_notes.pyx`)
    passed      an index up to which a leader is known to have applied the log
    doubt       the last term whose calls the stored state has run with other code than their leader's

`code-note` is synced at most once per term, before a snapshot replaces the note's log entry. `passed` is needed because
the commit index stored in the log lags behind the latest commands. The member writes `passed` when idle or stopping,
but never syncs it. A missing or damaged file counts as empty.
"""

import contextlib
import struct
from pathlib import Path

from tenure._process.fork_gate import get_logger
from tenure.engine._directory import pieces_file
from tenure.engine._directory.machine_file import MIXED_TERM_FILE, NOTE_FILE, PASSED_FILE
from tenure.engine._machines.ranks import STARTED
from tenure.errors import StorageError
lazy from tenure._host.python.machine_edge import MachineEdge
lazy from tenure.engine._machines.object_machine import ObjectMachine
lazy from tenure.machine import Command

logger = get_logger("tenure.engine")

HOST_ENTRY, HOST_CODE_NOTE = struct.Struct("<IIQ"), 2  # see `_host/machines/skip_entries.pxd`
PAIR = struct.Struct("<QQ")


class CodeHistory:
    """Tracks how far the log has been applied, and by which version of the user's code.

    Only the apply thread uses this object. After the apply thread exits, the shutdown thread takes over.

    Attributes:
        fingerprint: the fingerprint of this member's code, or 0 if unknown.
        watched_term: the term whose commands must go through `on_command`, or 0 for none.
        has_replayed_other_code: whether this process has replayed a call that originally ran under different code.
        is_provisional: whether the state results from such a replay, here or on a donor. Until the next regular
            snapshot, it must not be stored, so that the previous code can still rebuild the state from the log.
        rank: see `ranks.py`.
    """

    def __init__(self, edge: MachineEdge, directory: str, fingerprint: int, *, member: int, sync: bool) -> None:
        """Load the files and pass their contents to the host, which must not have started yet."""
        self.fingerprint = fingerprint
        self._edge = edge
        self._directory = Path(directory)
        self._member = member
        self._sync = sync
        self.has_replayed_other_code = self.is_provisional = False
        self._stored_mixed_term, _ = self._read(MIXED_TERM_FILE)
        self.rank = self._first_rank = STARTED - self._stored_mixed_term
        self._stored_note = self._read(NOTE_FILE)
        self._adopt_note(self._stored_note)
        self._saved_applied_index, _ = self._read(PASSED_FILE)
        edge.remember(self._saved_applied_index, *self._note)

    def _read(self, name: str) -> tuple[int, int]:
        path = self._directory / name
        with contextlib.suppress(StorageError, OSError, struct.error):
            if not self._edge.last_index:  # the log is empty, so the file is stale
                path.unlink()
            elif pieces := pieces_file.read(path):
                return PAIR.unpack(pieces[0])
        return 0, 0

    def _write(self, name: str, pair: tuple[int, int], *, sync: bool) -> bool:
        try:
            pieces_file.write(self._directory / name, [PAIR.pack(*pair)], sync=sync)
        except StorageError as error:  # leave it to the write-ahead log to report disk failures
            logger.debug("member %d: %s", self._member, error)
            return False
        return True

    def on_host_entry(self, term: int, data: bytes) -> None:
        """Record the entry if it is a code note. Must be called for each committed host entry, in order."""
        if len(data) == HOST_ENTRY.size and (fields := HOST_ENTRY.unpack(data))[0] == HOST_CODE_NOTE:
            self._adopt_note((term, fields[2]))

    def _adopt_note(self, note: tuple[int, int]) -> None:
        self._note = note
        self.watched_term = note[0] if note[1] != self.fingerprint or self.rank < self._first_rank else 0

    def on_command(self, command: Command, machine: ObjectMachine) -> None:
        """Update the rank before a command of `watched_term` runs."""
        if (name := machine.name_of(command)) is None:
            return
        self.watched_term = 0
        if self._note[1] != self.fingerprint:
            self._on_other_code(command, name, machine)
        elif self._edge.leader == self._member:  # the deployment has gone ahead, and callers now rely on this state
            self.rank = max(self.rank, self._first_rank)

    def _on_other_code(self, command: Command, name: str, machine: ObjectMachine) -> None:
        """Note that a command runs with other code than its leader's.

        If it is an old call, warn once, and have the machine check the results. New calls cause no warning, since
        members normally run different code during an upgrade.
        """
        self.rank = min(self.rank, STARTED - command.term)
        is_new = command.index > self._edge.last_index and command.term >= self._edge.first_leader_term
        if not (is_new or self.has_replayed_other_code):
            self.has_replayed_other_code = self.is_provisional = True
            machine.replaying_other_code(range(command.index, self._edge.last_index + 1))
            logger.warning(
                "member %d: the code or Python's version has changed since %s was called at index %d, so that call and "
                "all later ones are being replayed with the new code. If the new code gives them a different effect, "
                "kill this process, since a clean shutdown may save the resulting state. Then start the previous code "
                "on the previous Python, and run `tenure snapshot` or engine.take_snapshot() on every member before "
                "you deploy again",
                self._member,
                name,
                command.index,
                extra={"event": "replay_with_changed_code", "member": self._member, "index": command.index},
            )

    def store_note(self) -> None:
        """Persist the latest code note. Must be called before each snapshot."""
        if self._note != self._stored_note:
            self._write(NOTE_FILE, self._note, sync=self._sync)
            self._stored_note = self._note

    def store_mixed_term(self) -> None:
        """Persist a rank below `STARTED`, or its end. Must be called before the state is stored in any form."""
        term = max(STARTED - self.rank, 0)
        if term != self._stored_mixed_term and self._write(MIXED_TERM_FILE, (term, 0), sync=self._sync):
            self._stored_mixed_term = term

    def save_applied_index(self, applied: int) -> None:
        """Save the highest log index that is known to have been applied."""
        if (passed := max(applied, self._edge.passed)) > self._saved_applied_index:
            self._write(PASSED_FILE, (passed, 0), sync=False)
            self._saved_applied_index = passed
