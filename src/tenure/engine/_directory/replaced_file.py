"""The `replaced` file, which lists the clusters that `tenure recover` has replaced anywhere in a multi-group store.

Clusters are listed by *identity* rather than by name, because a group restored from a backup keeps its name. An
identity is normally a random id, chosen when the cluster is created or restored. However, when a backup is restored to
several members, the identity is derived from the backup and the member ids, so repeating that restore gives the same
identity. Earlier releases ignore the file.
"""

import json
lazy from pathlib import Path

from tenure._process.fork_gate import get_logger
from tenure.engine._directory.members_file import checked_int, replace_file

logger = get_logger("tenure.engine")

FILE_NAME = "replaced"

type Replaced = frozenset[tuple[int, int]]  # the group's number and the cluster's identity


def read(directory: Path) -> Replaced:
    """Return the replaced clusters. If the file is damaged, just log a warning, since other members have a copy."""
    path = directory / FILE_NAME
    try:
        return frozenset((checked_int(group), int(identity, 16)) for group, identity in json.loads(path.read_bytes()))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, TypeError, RecursionError) as error:
        logger.warning(
            "%s cannot be read (%s), so the member must get the list of replaced clusters from its peers", path, error
        )
    return frozenset()


def write(directory: Path, replaced: Replaced) -> None:
    """Replace the file durably. The caller must hold the directory lock.

    Raises:
        StorageError: the file could not be written or synced.
    """
    replace_file(directory / FILE_NAME, json.dumps([[group, f"{id:016x}"] for group, id in sorted(replaced)]) + "\n")
