"""`manage.py run_schedules`: `tenure run-schedules` for the modules `schedules.py` of all installed apps."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from django.core.management import BaseCommand, CommandError
from django.utils.module_loading import autodiscover_modules

from tenure._api.services import dedicated
from tenure.django._commands import group_member
from tenure.django._stores import is_command, opened, options, project_value, store_of
from tenure.django.apps import SCHEDULES
from tenure.errors import TenureError

if TYPE_CHECKING:
    from argparse import ArgumentParser

__all__ = ["Command"]

SERVER_S = 60.0  # for a server that is started at the same time to found the member
POLL_S = 0.1


class Command(BaseCommand):
    """Django finds it by the name of its module."""

    help = "Run the schedules of all apps, also with TENURE_SCHEDULES=off. After SIGTERM, wait for the runs under way."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See `BaseCommand`."""
        parser.add_argument("--name", dest="names", metavar="NAME", action="append", help=dedicated.NAME_HELP)

    def handle(self, *_: object, **given: Any) -> None:
        """See `BaseCommand`."""
        try:
            dedicated.run_schedules(self._declare, given["names"] or (), self._echo)
        except TenureError as error:
            raise CommandError(str(error)) from error

    def _declare(self) -> None:
        if None not in opened and is_command():
            self._await_server()
        store_of(None)  # declaring alone would not open it
        autodiscover_modules(SCHEDULES)

    def _await_server(self) -> None:
        """Like every command, this one does not start a member from an empty directory."""
        if (member := group_member(project_value(), options())) is not None and not member.has_data():
            self._echo(f"Waiting up to {SERVER_S:.0f} s for the server to start its member in {member.directory}.")
            deadline = time.monotonic() + SERVER_S
            while not member.has_data() and time.monotonic() < deadline:
                time.sleep(POLL_S)

    def _echo(self, line: str) -> None:
        self.stdout.write(line)
        self.stdout.flush()
