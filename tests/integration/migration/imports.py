"""Copies or follows a Redis server, and interrupts such an import."""

import pytest
from tests.harness.progress_notes import Notes

from tenure.migration import copying, following


def copy(source, target, progress=None, **options):
    progress = Notes() if progress is None else progress
    return copying.copy_to_server(str(source), target.url, progress, **{"replace": False, "check": True} | options)


def saved(source):
    source("SAVE")
    return source.dump_file


def follow(source, target, before_switch=lambda: None, notes=None, **options):
    """Run the import in-process. Once the target has caught up, replay pauses while `before_switch` runs."""
    steps = [before_switch]

    def switch_requested():
        while steps:
            steps.pop()()
        return True

    options = {"replace": False, "check": True, "drop_field_ttls": False} | options
    return following.follow(source.url, target.url, Notes() if notes is None else notes, switch_requested, **options)


def abandon(source, target):
    def interrupt():
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        follow(source, target, interrupt)
