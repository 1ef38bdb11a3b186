"""The file `replaced` of a data directory: the clusters that `tenure recover` has replaced, in any group of its store.

A cluster is recorded by its *identity*, a random id chosen when it is founded or restored. Its name is not enough,
because a group restored from a backup keeps the original name. However, a restore with several founders derives the
identity from the backup and their ids, so repeating it gives the same identity. Earlier releases ignore the file.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, TypeAlias

from tenure._process.fork_gate import get_logger
from tenure.engine._directory.members_file import replace_file, whole

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["Replaced", "read", "write"]

logger = get_logger("tenure.engine")

FILE_NAME = "replaced"

Replaced: TypeAlias = frozenset[tuple[int, int]]  # the group's number and the cluster's identity


def read(directory: Path) -> Replaced:
    """Return the replaced clusters. A damaged file is only logged, since the other members have the same record."""
    path = directory / FILE_NAME
    try:
        return frozenset((whole(group), int(identity, 16)) for group, identity in json.loads(path.read_bytes()))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, TypeError, RecursionError) as error:
        logger.warning(
            "%s cannot be read (%s), so the member must get the list of replaced clusters from its peers", path, error
        )
    return frozenset()


def write(directory: Path, replaced: Replaced) -> None:
    """Replace the record durably. Only the process that has locked the directory may call this.

    Raises:
        StorageError: the file could not be written or synced.
    """
    replace_file(directory / FILE_NAME, json.dumps([[group, f"{id:016x}"] for group, id in sorted(replaced)]) + "\n")
