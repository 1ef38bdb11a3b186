"""Removes the directory of a member that is running."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from tests.harness.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def remove_live_directory(directory: Path) -> None:
    """Remove `directory`, retrying if the member creates a file in it meanwhile.

    A single `rmtree` can fail with ENOTEMPTY. The member creates the file `time` just after `open` has returned, and
    recreates that file and its socket if they are missing.
    """

    def is_removed() -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        return not directory.exists()

    wait_until(is_removed, f"{directory} is removed")
