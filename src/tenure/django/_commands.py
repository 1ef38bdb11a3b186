"""What a management command may do to the group: it must never take the place of the server's member."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from django.core import management

from tenure._configuration import doubts
from tenure._configuration.values import Directory, SettingsFile, holds_data, location_of
from tenure._installation import require_compiled_core
from tenure.config import refuse
from tenure.engine._arguments import MemberArguments, fields_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure._configuration.values import Value

__all__ = ["GroupMember", "group_member", "is_short_command", "may_be_service", "refuse_empty_member"]

OF_CONTRIB = (
    *("changepassword", "clearsessions", "collectstatic", "createsuperuser", "findstatic"),
    "remove_stale_contenttypes",
)
MAY_STAY = ("runserver", "shell", "testserver")
ONLY_PRINTING = {"-h", "--help"}


def is_short_command(command: list[str]) -> bool:
    """Whether it is one of Django's own that end by themselves. A deployment gives them the server's variables."""
    own = (*management.find_commands(str(Path(management.__file__).parent)), *OF_CONTRIB, "help", "version")
    if command == ["--version"] or ONLY_PRINTING.intersection(command):
        return True
    return bool(command) and command[0] in own and command[0] not in MAY_STAY


def may_be_service(command: list[str]) -> bool:
    """Whether it is an app's own command. Nothing tells a server or a consumer from one that ends in a second."""
    return bool(command) and not is_short_command(command) and not command[0].startswith((*MAY_STAY, "run_schedules"))


class GroupMember(NamedTuple):
    """This machine's member of a group of several."""

    directory: str
    id: int

    def has_data(self) -> bool:
        """Whether it has been started in its directory before."""
        return holds_data(self.directory)


def group_member(value: Value | None, options: Mapping[str, Any]) -> GroupMember | None:
    """Return the member that `tenure.open` would start; None if it starts none, or a group's only one."""
    with doubts.collected():  # `tenure.open` logs them
        if not isinstance(location := location_of(value), Directory | SettingsFile):
            return None
        require_compiled_core()
        from tenure._configuration.members import member_of

        directory, arguments = member_of(location, MemberArguments(**fields_of(MemberArguments, options)))
    return GroupMember(directory, arguments.member_id or 1) if len(arguments.members or ()) > 1 else None


def refuse_empty_member(value: Value | None, options: Mapping[str, Any]) -> None:
    """Raise `InvalidArgument` if `tenure.open` would start a member of a larger group without its data.

    The leader would take that for a lost disk and replace the member, and then refuse the one that has the data.
    """
    if (member := group_member(value, options)) is not None and not member.has_data():
        raise refuse(
            "directory",
            f"{member.directory} has no data of member {member.id}, and a management command does not start a "
            "member without its data, since the group would replace the real one. Run the command with the server's "
            "volume, after the server's first start, or set TENURE_URL to the members' Redis addresses, "
            "tenure://HOST:PORT. If a command of your own is the machine's service, set TENURE_SCHEDULES=on",
        )
