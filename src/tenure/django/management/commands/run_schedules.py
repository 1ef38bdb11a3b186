"""`manage.py run_schedules`: `tenure run-schedules` for the modules `schedules.py` of all installed apps."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from django.core.management import BaseCommand, CommandError
from django.utils.module_loading import autodiscover_modules

from tenure._api.services import dedicated
from tenure.django.apps import SCHEDULES
from tenure.errors import TenureError

if TYPE_CHECKING:
    from argparse import ArgumentParser

__all__ = ["Command"]


class Command(BaseCommand):
    """Django finds it by the name of its module."""

    help = "Run the schedules of all apps, also with TENURE_SCHEDULES=off. After SIGTERM, wait for the runs under way."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See `BaseCommand`."""
        parser.add_argument("--name", dest="names", metavar="NAME", action="append", help=dedicated.NAME_HELP)

    def handle(self, *_: object, **options: Any) -> None:
        """See `BaseCommand`."""
        try:
            dedicated.run_schedules(partial(autodiscover_modules, SCHEDULES), options["names"] or (), self._echo)
        except TenureError as error:
            raise CommandError(str(error)) from error

    def _echo(self, line: str) -> None:
        self.stdout.write(line)
        self.stdout.flush()
