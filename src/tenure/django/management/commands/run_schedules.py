"""`manage.py run_schedules`: runs `tenure run-schedules` on the `schedules.py` module of every installed app."""

from typing import Any
lazy from argparse import ArgumentParser

from django.core.management import BaseCommand, CommandError
from django.utils.module_loading import autodiscover_modules

from tenure._configuration.empty_members import empty_member, resolve_group_member
from tenure._services import dedicated
from tenure.django._stores import is_command, opened, options, project_value, store_of
from tenure.django.apps import SCHEDULES_MODULE
from tenure.errors import TenureError

__all__ = ["Command"]


class Command(BaseCommand):
    """The `run_schedules` management command."""

    help = "Run the schedules of all apps, even with TENURE_SCHEDULES=off. On SIGTERM, wait for runs in progress."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the `--name` option."""
        parser.add_argument("--name", dest="names", metavar="NAME", action="append", help=dedicated.NAME_HELP)

    def handle(self, *_: object, **given: Any) -> None:
        """Run the schedules until stopped."""
        try:
            dedicated.run_schedules(self._declare, given["names"] or (), self._echo)
        except TenureError as error:
            raise CommandError(str(error)) from error

    def _declare(self) -> None:
        member = resolve_group_member(project_value(), options()) if None not in opened and is_command() else None
        if member and (empty := empty_member(*member)):
            empty.await_server(self._echo)  # management commands never start a member that has no data
        store_of(None)  # open the store explicitly, since declaring schedules does not
        autodiscover_modules(SCHEDULES_MODULE)

    def _echo(self, line: str) -> None:
        self.stdout.write(line)
        self.stdout.flush()
