"""`tenure upgrade DIRECTORY...`: converts data directories written by tenure's first release to the current format.

Exit codes: 0 all directories have the current format, 1 at least one does not, 2 invalid arguments.
"""

import sys

import click

from tenure.cli.directory_type import Directory
lazy from tenure.engine._directory.first_store import Upgraded

__all__ = ["upgrade"]

EXIT_REFUSED = 1


@click.command("upgrade")
@click.argument("directories", metavar="DIRECTORY...", nargs=-1, required=True, type=Directory(file_okay=True))
@click.option("--dry-run", is_flag=True, help="Try the conversion without writing anything.")
def upgrade(directories: tuple[str, ...], *, dry_run: bool) -> None:
    """Convert a DIRECTORY written by tenure's first release to the current format. The member must be stopped.

    The old files are kept in DIRECTORY/before-upgrade. If the conversion is interrupted, run the command again.
    """
    from tenure.errors import TenureError

    refused = False
    for directory in directories:
        try:
            click.echo(f"{directory}: {summary(convert(directory, dry_run=dry_run))}")
        except TenureError as error:
            click.echo(f"tenure: {error}", err=True)
            refused = True
    sys.exit(EXIT_REFUSED if refused else 0)


def convert(directory: str, *, dry_run: bool) -> Upgraded | None:
    """Convert one directory, showing a progress bar."""
    from rich.console import Console
    from rich.markup import escape
    from rich.progress import Progress

    from tenure.engine._directory import first_store

    console = Console(stderr=True)
    with Progress(console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task(escape(f"converting {directory}"), total=None)
        return first_store.upgrade(
            directory,
            dry_run=dry_run,
            progress=lambda done, entries: bar.update(task, completed=done, total=entries),
        )


def summary(result: Upgraded | None) -> str:
    """Describe the result in one line."""
    if result is None:
        return "nothing to do"
    content = "the log of a state machine in Python" if result.keys is None else f"{result.keys:,} keys"
    details = f"member {result.member_id}, {content}, up to entry {result.last_index:,}"
    return (
        f"can be converted: {details}"
        if result.kept is None
        else f"converted: {details}; the old files are in {result.kept}"
    )
