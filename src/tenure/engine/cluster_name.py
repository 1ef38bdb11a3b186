"""What a cluster is called, and the identity that its members, directories and connections carry for it."""

from __future__ import annotations

import uuid

from tenure.errors import InvalidArgument

__all__ = ["UNNAMED", "called", "cluster_uuid"]

NAMESPACE = uuid.UUID("6f1b3b5e-54a5-4d52-9c0d-3d1f3a2b7e10")
said: dict[uuid.UUID, str] = {}  # names that this process was told
UNNAMED = "tenure"  # the cluster of a store that was opened without a name


def cluster_uuid(cluster_id: str | uuid.UUID | bytes) -> uuid.UUID:
    """The identity of a cluster: the UUID itself, as an object, as text or as 16 bytes, or one made of any other name.

    Raises:
        InvalidArgument: it is none of these, or empty.
    """
    if isinstance(cluster_id, uuid.UUID):
        return cluster_id
    if isinstance(cluster_id, bytes) and len(cluster_id) == 16:
        return uuid.UUID(bytes=cluster_id)
    if not isinstance(cluster_id, str) or not cluster_id:
        raise InvalidArgument(
            f"cluster_id: {cluster_id!r} is neither a name nor a UUID, as an object, as text or as 16 bytes",
            field="cluster_id",
        )
    try:
        return uuid.UUID(cluster_id)
    except ValueError:
        identity = uuid.uuid5(NAMESPACE, cluster_id)
        said[identity] = cluster_id
        return identity


def called(identity: uuid.UUID) -> str:
    """What people know a cluster by, as far as its identity tells, or this process was told."""
    cluster_uuid(UNNAMED)
    return f'"{said[identity]}"' if identity in said else str(identity)
