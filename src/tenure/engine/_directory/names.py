"""Interprets the name of a directory that did not pass through a shell: `~` is expanded, and a URL is refused.

Earlier versions took both for the names of folders. Data that they have put there stays in use, with a warning.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger
from tenure.config import refuse
from tenure.engine._directory.conversion import is_fresh
from tenure.engine._network.urls import SCHEME

if TYPE_CHECKING:
    from collections.abc import Callable

__all__: list[str] = []

logger = get_logger("tenure.engine")


def is_literal(name: str) -> bool:
    """Whether `name` can only mean the folder of that name."""
    return not name.startswith("~") and not SCHEME.match(name)


def holds_member(directory: Path) -> bool:
    """Whether a member has data in `directory`."""
    try:
        return not is_fresh(directory)
    except OSError:  # a URL may be longer than a file's name
        return False


def directory_named(
    given: str | os.PathLike[str], folder: Path = Path(), in_use: Callable[[Path], bool] = holds_member
) -> str:
    """The directory that `given` means. An ordinary name is returned as it is.

    Args:
        given: the name.
        folder: where earlier versions have looked for it.
        in_use: whether they have left data in a directory.

    Raises:
        InvalidArgument: it is a URL, or begins with a home directory that does not exist.
    """
    name = os.fsdecode(given)
    if is_literal(name):
        return name
    scheme = SCHEME.match(name)
    first = scheme[0] if scheme else name.partition("/")[0]  # the rest of a URL may hold a password
    if in_use(folder / name):
        logger.warning(
            "directory: the data is below a folder that is really named %s, and stays in use; stop the member, "
            "move its directory to an ordinary path, and give that path",
            (folder / first).absolute(),
        )
        return str((folder / name).absolute())
    if scheme:
        raise refuse("directory", f"{first}//... is a URL, but the path of a folder is needed here")
    expanded = os.path.expanduser(name)  # noqa: PTH111 - `Path` raises a RuntimeError for an unknown user
    if expanded == name:
        raise refuse("directory", f"{first} names no home directory on this machine: write the whole path")
    return expanded
