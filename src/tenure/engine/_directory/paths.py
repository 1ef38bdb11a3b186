"""Resolves the path of a data directory, expanding `~` as a shell would and rejecting URLs.

Earlier versions took such paths literally, so they could create a folder named `~`. If a folder like that already
contains data, we keep using it and log a warning.
"""

import os
from pathlib import Path
lazy from collections.abc import Callable

from tenure._process.fork_gate import get_logger
from tenure.config import refuse
from tenure.engine._directory.conversion import is_fresh
from tenure.engine._network.password_files import PLACEHOLDER
from tenure.engine._network.urls import SCHEME

logger = get_logger("tenure.engine")


def is_plain_path(name: str) -> bool:
    """Whether `name` is a plain path, without a leading `~` or a URL scheme."""
    return not name.startswith("~") and not SCHEME.match(name)


def has_member_files(directory: Path) -> bool:
    """Whether a member has data in `directory`."""
    try:
        return not is_fresh(directory)
    except OSError:  # a URL can exceed the maximum file name length
        return False


def refuse_unexpanded(path: Path) -> None:
    """Refuse to create a folder such as `${DATA}`, since the store would miss the volume that was meant for it."""
    for folder in (path, *path.parents):
        is_placeholder = ("$" in folder.name or "{{" in folder.name) and PLACEHOLDER.search(folder.name)
        if is_placeholder and not os.path.isdir(folder):  # noqa: PTH112 - `Path` may raise
            raise refuse("directory", "has a placeholder, which will not be expanded: replace it with the actual path")


def resolve_directory(
    given: str | os.PathLike[str], folder: Path = Path(), in_use: Callable[[Path], bool] = has_member_files
) -> str:
    """Resolve `given` to a directory path. A plain path is returned unchanged.

    Args:
        given: the path as the user wrote it.
        folder: the base directory against which earlier versions resolved it.
        in_use: checks whether a directory already has data.

    Raises:
        InvalidArgument: `given` is a URL, starts with an unknown home directory, or has an unexpanded variable.
    """
    name = os.fsdecode(given)
    if is_plain_path(name):
        refuse_unexpanded(folder / name)
        return name
    scheme = SCHEME.match(name)
    first = scheme[0] if scheme else name.partition("/")[0]  # the rest of a URL may hold a password
    if in_use(folder / name):
        logger.warning(
            "directory: using existing data under a folder literally named %s; stop the member, move its directory to "
            "an ordinary path, and use that path instead",
            (folder / first).absolute(),
        )
        return str((folder / name).absolute())
    if scheme:
        raise refuse("directory", f"{first}//... is a URL, but a directory path is required")
    expanded = os.path.expanduser(name)  # noqa: PTH111 - `Path` raises a RuntimeError for an unknown user
    if expanded == name:
        raise refuse("directory", f"{first} is not a known home directory on this machine: use the full path")
    refuse_unexpanded(Path(expanded))
    return expanded
