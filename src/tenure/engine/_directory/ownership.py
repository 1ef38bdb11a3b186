"""Errors and warnings for a data directory that does not match the member's settings."""

import uuid
lazy from collections.abc import Sequence

from tenure._process.fork_gate import get_logger
from tenure._storage.directory import identity_of
from tenure.engine._directory.cluster_name import called
from tenure.errors import ForeignCluster, StorageError
lazy from tenure.engine._directory.members_file import Roster

logger = get_logger("tenure.engine")

RESTORE_COMMAND = "`tenure restore --id ID --members ID,ID,...`"


def explain_foreign(error: ForeignCluster, directory: str, cluster: uuid.UUID, member_id: int) -> ForeignCluster:
    """Return an error that says which member owns the directory and which member tried to open it.

    If the directory does belong to this member, `error` must be about a single stray file, and is returned unchanged.
    """
    try:
        identity = identity_of(directory)
    except StorageError:
        return error
    if identity is None:
        return error
    owner_cluster, (_, owner, _, successor) = uuid.UUID(bytes=identity[0]), identity
    is_other_member = member_id not in (owner, successor)
    if owner_cluster != cluster:
        how = " by its name or by this UUID" if called(owner_cluster) == str(owner_cluster) else ""
        ids = f", and start it as member {owner}" if is_other_member else ""
        remedy = f"to keep using its data, specify the directory's cluster in the settings{how}{ids}"
        remedy += "; to start a new cluster, use another directory"
        path, found, expected = directory, str(owner_cluster), str(cluster)
    elif is_other_member:
        remedy = f"start it as member {owner}, or give member {member_id} a directory of its own"
        path, found, expected = error.path or directory, str(owner), str(member_id)
    else:
        return error
    if is_other_member and owner == 1:
        remedy += (
            f". If it comes from a backup, restore it again with {RESTORE_COMMAND}: without these options, a "
            "restore creates member 1"
        )
    return ForeignCluster(
        f"{directory} belongs to member {owner} of cluster {called(owner_cluster)}, not to member {member_id} of "
        f"cluster {called(cluster)}: {remedy}",
        path=path,
        found=found,
        expected=expected,
    )


def warn_if_alone(roster: Roster, member_id: int, listed_voters: Sequence[int]) -> None:
    """Warn if the settings list several voters, but the directory's cluster has never had any other member.

    This is normal while a cluster is being expanded, but the user should know that the data is not replicated yet.
    """
    has_changed = any(entry.index > roster.base_index for entry in roster.entries)
    if len(listed_voters) > 1 and roster.base_voters == (member_id,) and not has_changed:
        logger.warning(
            "member %d is the only voter of its cluster, although its settings list %d, so no other member has its "
            "data. Add the others with `tenure members add` or `add_voter`. If its directory comes from a backup, you "
            "can instead restore the backup for every member with %s",
            member_id,
            len(listed_voters),
            RESTORE_COMMAND,
            extra={"event": "alone", "member": member_id},
        )
