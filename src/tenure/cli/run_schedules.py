"""`tenure run-schedules`: imports a service's modules and runs the schedules that they declare."""

import importlib
import logging
import sys
from pathlib import Path

import click

from tenure._configuration.empty_members import START_EMPTY_HELP, EmptyMemberGuard, guards
from tenure._services import dedicated
from tenure.cli.admin_options import EXIT_REFUSED, exit_with
from tenure.errors import TenureError

__all__ = ["run_schedules"]


@click.command("run-schedules")
@click.argument("modules", metavar="MODULE...", nargs=-1, required=True)
@click.option("--name", "names", metavar="NAME", multiple=True, help=dedicated.NAME_HELP)
@click.option("--start-member", is_flag=True, help=START_EMPTY_HELP)
def run_schedules(modules: tuple[str, ...], names: tuple[str, ...], start_member: bool) -> None:
    """Run the schedules declared in each MODULE (such as shop.jobs), even if TENURE_SCHEDULES=off is set.

    After SIGTERM or Ctrl-C, the command waits for running jobs to finish.
    """
    guard = EmptyMemberGuard(click.echo)
    if not start_member:
        guards.append(guard)

    def declare() -> None:
        sys.path.insert(0, str(Path.cwd()))
        for module in modules:
            load(module)
        logging.basicConfig(format="%(asctime)s %(levelname)s %(name)s: %(message)s")  # no-op if already set up

    try:
        dedicated.run_schedules(declare, names, click.echo)
    except TenureError as error:
        exit_with(f"tenure: {guard.refusal or error}", EXIT_REFUSED)


def load(module: str) -> None:
    """Import a module. A missing module is a usage error, but an error inside the module keeps its traceback."""
    not_found = click.BadParameter(
        f"there is no module {module!r} in the current directory or on Python's path: pass a name such as shop.jobs",
        param_hint="MODULE",
    )
    if not all(module.split(".")) or module.endswith(".py"):
        raise not_found
    try:
        importlib.import_module(module)
    except ModuleNotFoundError as error:
        if f"{module}.".startswith(f"{error.name}."):
            raise not_found from None
        raise
