"""Distinguishes short-lived management commands from those that may run as a service."""

from pathlib import Path

from django.core import management

CONTRIB_COMMANDS = ("changepassword", "clearsessions", "collectstatic", "createsuperuser", "findstatic")
OTHER_SHORT_COMMANDS = ("remove_stale_contenttypes", "help", "version")
LONG_RUNNING_COMMANDS = ("runserver", "shell", "testserver")


def is_short_command(command: list[str]) -> bool:
    """Whether `command` is one of Django's short-lived built-in commands, such as `migrate`.

    Environment variables cannot identify these commands, because they run with the same environment as the server.
    """
    built_in = (
        *management.find_commands(str(Path(management.__file__).parent)),
        *CONTRIB_COMMANDS,
        *OTHER_SHORT_COMMANDS,
    )
    if command == ["--version"] or {"-h", "--help"}.intersection(command):
        return True
    return bool(command) and command[0] in built_in and command[0] not in LONG_RUNNING_COMMANDS


def may_be_service(command: list[str]) -> bool:
    """Whether `command` is an app's custom command, and so might be a long-running service."""
    return (
        bool(command)
        and not is_short_command(command)
        and not command[0].startswith((*LONG_RUNNING_COMMANDS, "run_schedules"))
    )
