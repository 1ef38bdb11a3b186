"""Prevents CLI commands from starting a member that has peers but an empty data directory.

Commands are often run with a server's environment variables but without its data volume. If such a command started the
member, the leader would assume a lost disk, accept the empty member as a replacement, and then reject the real one.

`tenure run-schedules` is an exception, because it may run a founding member of a new group. It starts the member if no
peer reports an existing group. Since the peers might just be down, this start is *tentative*: a marker file says the
directory still counts as empty, and the member is closed if an existing group turns up. The marker is removed once the
new group has formed or a server opens the directory.
"""

import contextlib
import time
from pathlib import Path
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Mapping

from tenure._configuration import setting_warnings
from tenure._configuration.locations import Directory, SettingsFile, has_member_data, location_of
from tenure._installation import require_compiled_core
from tenure._process.clock import monotonic_s
from tenure._process.restarts import Supervisor
from tenure._process.threads import daemon_thread
from tenure.config import refuse
from tenure.engine._arguments import MemberArguments, known_fields
from tenure.errors import Closed, InvalidArgument, Timeout
lazy from tenure._configuration.locations import Value
lazy from tenure.engine._probe import Probe
lazy from tenure.store import Store

START_EMPTY_HELP = (
    "Start this machine's member from an empty directory even if its group exists, such as after losing a disk."
)
SERVER_S = 60.0  # how long to wait for a concurrently starting server to open the directory
POLL_INTERVAL_S = 0.05
TENTATIVE_FILE = "tentative"
GROUP_EXISTS_NOTICES = {"lost_disk", "copied", "outside", "removed"}  # these notices mean the group already exists


class EmptyMember(NamedTuple):
    """A local member that has peers but an empty data directory."""

    directory: str
    id: int

    def has_data(self) -> bool:
        """Whether the directory now holds the member's data. A tentative start does not count."""
        return has_member_data(self.directory) and not Path(self.directory, TENTATIVE_FILE).exists()

    def await_server(self, echo: Callable[[str], object]) -> bool:
        """Wait for a server to start the member. Returns False on timeout."""
        echo(f"Waiting up to {SERVER_S:.0f} s for the server to start its member in {self.directory}.")
        deadline = monotonic_s() + SERVER_S
        while not self.has_data() and monotonic_s() < deadline:
            time.sleep(POLL_INTERVAL_S)
        return self.has_data()

    def refusal(self, remedy: str) -> InvalidArgument:
        """Build the error for refusing to start the member. `remedy` explains how to start it anyway."""
        return refuse(
            "directory",
            f"{self.directory} has no data for member {self.id}. If this command started an empty member, "
            "the group would accept it in place of the real one. Run the command with the server's volume mounted, "
            "after the server's first start, or set TENURE_URL to the members' Redis addresses (tenure://HOST:PORT). "
            f"{remedy}",
        )


def resolve_group_member(value: Value | None, options: Mapping[str, Any]) -> tuple[str, MemberArguments] | None:
    """Return the directory and arguments that `tenure.open` would use, or None unless it opens a member with peers."""
    with setting_warnings.collect_warnings():  # discard the warnings, which `tenure.open` will log
        if not isinstance(location := location_of(value), Directory | SettingsFile):
            return None
        require_compiled_core()
        from tenure._configuration.members import resolve_member

        directory, arguments = resolve_member(location, MemberArguments(**known_fields(MemberArguments, options)))
    return (directory, arguments) if len(arguments.members or ()) > 1 else None


def empty_member(directory: str, arguments: MemberArguments) -> EmptyMember | None:
    """Return an `EmptyMember` if the member has peers but no data, otherwise None."""
    member = EmptyMember(directory, arguments.member_id or 1)
    return member if len(arguments.members or ()) > 1 and not member.has_data() else None


class EmptyMemberGuard:
    """Decides whether a module imported by `tenure run-schedules` may start an empty member.

    Attributes:
        refusal: why the guard closed a store, or None if it has not closed one.
    """

    remedy = "If the member has lost its disk, or is new, pass --start-member"

    def __init__(self, echo: Callable[[str], object]) -> None:
        self._echo = echo
        self.refusal: InvalidArgument | None = None

    def start[S: Store](self, member: EmptyMember, arguments: MemberArguments, start: Callable[[], S]) -> S:
        """Open the store with `start`. If the group already exists, first wait for a server to start the member."""
        from tenure.engine._probe import Probe

        with contextlib.ExitStack() as stack:
            probe = stack.enter_context(Probe(arguments, member.directory))
            if probe.await_answers():
                probe.close()
                if not member.await_server(self._echo):
                    raise member.refusal(self.remedy)
            if member.has_data():
                return start()
            store = start()
            stack.callback(store.close, graceful=False)  # the member must not run without its guard
            Path(member.directory, TENTATIVE_FILE).touch(0o664)
            daemon_thread("tenure-guard", self._watch, member, store, probe).start()
            stack.pop_all()
        return store

    def _watch(self, member: EmptyMember, store: Store, probe: Probe) -> None:
        with probe:
            Supervisor("guarding an empty member").run(lambda: self._guard(member, store, probe))

    def _guard(self, member: EmptyMember, store: Store, probe: Probe) -> None:
        mark = Path(member.directory, TENTATIVE_FILE)
        with contextlib.suppress(Closed):
            while mark.exists():
                # Probe before reading the status, or a founding member could seem to be at term 0 in an existing group.
                sees_group = probe.sees_group()
                with contextlib.suppress(Timeout):  # another process is taking over the member
                    status = store.engine.status()
                    # Check the id too, because the member can be replaced before this loop sees a notice.
                    is_replacing = status.member_id != member.id
                    is_late = is_replacing or (sees_group and not status.term)
                    if is_late or GROUP_EXISTS_NOTICES.intersection(notice.code for notice in status.notices):
                        self.refusal = member.refusal(self.remedy)
                        store.close(graceful=False)
                        return
                    if status.commit_index > 0 and status.leader:
                        mark.unlink(missing_ok=True)
                time.sleep(POLL_INTERVAL_S)


guards: list[EmptyMemberGuard] = []  # empty unless a CLI command has installed a guard


def start_guarded[S: Store](directory: str, arguments: MemberArguments, start: Callable[[], S]) -> S:
    """Open a store by calling `start`.

    If the member has peers but no data, an installed `EmptyMemberGuard` may refuse.
    """
    if (member := empty_member(directory, arguments)) is None:
        return start()
    if guards:
        return guards[0].start(member, arguments, start)
    with contextlib.suppress(OSError):
        Path(directory, TENTATIVE_FILE).unlink()
    return start()
