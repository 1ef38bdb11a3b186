"""Tells Django's management commands that end by themselves from those that may be a service."""

from __future__ import annotations

from pathlib import Path

from django.core import management

__all__ = ["is_short_command", "may_be_service"]

OF_CONTRIB = ("changepassword", "clearsessions", "collectstatic", "createsuperuser", "findstatic")
OTHERS = ("remove_stale_contenttypes", "help", "version")
MAY_STAY = ("runserver", "shell", "testserver")


def is_short_command(command: list[str]) -> bool:
    """Whether it is one of Django's own that end by themselves. A deployment gives them the server's variables."""
    own = (*management.find_commands(str(Path(management.__file__).parent)), *OF_CONTRIB, *OTHERS)
    if command == ["--version"] or {"-h", "--help"}.intersection(command):
        return True
    return bool(command) and command[0] in own and command[0] not in MAY_STAY


def may_be_service(command: list[str]) -> bool:
    """Whether it is an app's own command. Nothing tells a server or a consumer from one that ends in a second."""
    return bool(command) and not is_short_command(command) and not command[0].startswith((*MAY_STAY, "run_schedules"))
