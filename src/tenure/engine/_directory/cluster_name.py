"""Maps a cluster's name to the UUID that identifies the cluster on disk and on the network."""

import uuid

from tenure.errors import InvalidArgument

NAMESPACE = uuid.UUID("6f1b3b5e-54a5-4d52-9c0d-3d1f3a2b7e10")
known_names: dict[uuid.UUID, str] = {}  # the names that this process has seen
UNNAMED = "tenure"  # the default cluster name


def cluster_uuid(cluster_id: str | uuid.UUID | bytes) -> uuid.UUID:
    """Return a cluster's UUID. Accepts a UUID (object, text or 16 bytes), or a name to derive one from.

    Raises:
        InvalidArgument: `cluster_id` is empty or has none of these forms.
    """
    if isinstance(cluster_id, uuid.UUID):
        return cluster_id
    if isinstance(cluster_id, bytes) and len(cluster_id) == 16:
        return uuid.UUID(bytes=cluster_id)
    if not isinstance(cluster_id, str) or not cluster_id:
        raise InvalidArgument(
            f"cluster_id: {cluster_id!r} is neither a name nor a UUID (given as a uuid.UUID, a string or 16 bytes)",
            field="cluster_id",
        )
    try:
        return uuid.UUID(cluster_id)
    except ValueError:
        pass
    try:
        identity = uuid.uuid5(NAMESPACE, cluster_id)
    except UnicodeEncodeError:
        raise InvalidArgument(
            f"cluster: the name {cluster_id!a} is not valid UTF-8: write it in that encoding", field="cluster"
        ) from None
    known_names[identity] = cluster_id
    return identity


def called(identity: uuid.UUID) -> str:
    """Return a cluster's name for use in a message, or its UUID if this process does not know the name."""
    cluster_uuid(UNNAMED)
    return f'"{known_names[identity]}"' if identity in known_names else str(identity)
