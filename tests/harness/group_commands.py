"""Runs the `tenure` commands that restore, import and follow a store with several groups."""

import signal
from unittest import mock

from click.testing import CliRunner
from tests.harness.progress_notes import Notes
from tests.harness.waiting import HANG_S

from tenure.cli.app import app
from tenure.cli.data_directory import open_directory
from tenure.migration import following

LONGEST = ("--timeout", 60)
OPTIONS = {"replace": False, "check": True, "drop_field_ttls": False}


def run(*arguments, exit_code=0):
    """Run a command in-process, because a subprocess takes a second."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGUSR1)}
    try:
        with mock.patch("logging.basicConfig"):
            done = CliRunner().invoke(app, list(map(str, arguments)))
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    assert done.exit_code == exit_code, done.output
    return done.output


def restored_items(file, folder, groups=None):
    """Restore a backup and return its keys. Each of a number of `groups` becomes a store of its own."""
    items = {}
    for number in range(groups or 1):
        alone = ("--group", number, "--one-group", "--cluster", "copy") if groups else ()
        run("restore", file, directory := folder / f"{file.name}-{number}", *alone)
        with open_directory(directory) as store:
            items |= dict(store.items(timeout=HANG_S))
    return items


def follow(source_url, target, *steps, notes=None, **options):
    """Run one step between each two rounds, and then switch over. A step that returns False is repeated."""
    left = list(steps)

    def switch_requested():
        if left and left[0]() is not False:
            del left[0]
            return False
        return not left

    notes = Notes() if notes is None else notes
    return following.follow(source_url, target.url(1), notes, switch_requested, **OPTIONS | options)


def items(store):
    with store.connect() as connected:
        return {key: value for key, value in connected.items() if not key.startswith(b"tenure:")}
