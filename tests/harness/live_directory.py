"""Removes the directory of a member that is running."""

import shutil
lazy from pathlib import Path

from tests.harness.waiting import wait_until


def remove_live_directory(directory: Path) -> None:
    """Remove `directory`, retrying if the member creates a file in it meanwhile.

    A single `rmtree` can fail with ENOTEMPTY. The member creates the file `time` just after `open` has returned, and
    recreates that file and its socket if they are missing.
    """

    def is_removed() -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        return not directory.exists()

    wait_until(is_removed, f"{directory} is removed")
