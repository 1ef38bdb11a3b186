"""The file `replaced` of a data directory: the clusters that `tenure recover` has replaced, in any group of its store.

A cluster's *identity* is the random id that its founding or its restore has drawn. Its name would not do, because a
group that is restored from a backup has the name of the original. But several founders derive the identity from their
backup and their ids, so the same restore gives the same one again. Earlier releases ignore the file.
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
    """Return what a directory records. Damage is only logged, since the other members have the same record."""
    path = directory / FILE_NAME
    try:
        return frozenset((whole(group), int(identity, 16)) for group, identity in json.loads(path.read_bytes()))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, TypeError, RecursionError) as error:
        logger.warning("%s cannot be read (%s), so the member must learn its contents from the others", path, error)
    return frozenset()


def write(directory: Path, replaced: Replaced) -> None:
    """Replace the record durably. Only the process that has locked the directory may call this.

    Raises:
        StorageError: it could not be made durable.
    """
    replace_file(directory / FILE_NAME, json.dumps([[group, f"{one:016x}"] for group, one in sorted(replaced)]) + "\n")
