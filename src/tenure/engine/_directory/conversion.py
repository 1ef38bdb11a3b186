"""Converts an old-format data directory at startup, before anything else reads it."""

from pathlib import Path
lazy import os

from tenure._process.fork_gate import get_logger
from tenure._storage.directory import identity_of
from tenure.errors import InvalidArgument, OlderFormat, StorageError

logger = get_logger("tenure.engine")

STAGING_FOLDER = "upgraded"


def convert_former(directory: str | os.PathLike[str], cluster_id: bytes, member_id: int) -> None:
    """Convert the directory if it is in the legacy store format and belongs to this member.

    Raises:
        StorageError: the directory cannot be converted. Nothing was changed.
    """
    if not (Path(directory) / STAGING_FOLDER).exists() and not has_older_format(directory):
        return
    from tenure.engine._directory import first_store  # imported lazily because it is rarely needed

    logger.warning("%s was written by the first version of tenure and is being converted", directory)
    upgraded = first_store.upgrade(directory, owner=(cluster_id, member_id))
    if upgraded is not None:
        logger.warning("%s has been converted; the old files are in %s", directory, upgraded.kept)


def is_fresh(directory: Path) -> bool:
    """Whether the directory contains no member data, not even from an unfinished conversion."""
    return not any((directory / name / "identity").exists() for name in (".", STAGING_FOLDER))


def has_older_format(directory: str | os.PathLike[str]) -> bool:
    """Whether the directory has an older format. Damage and newer formats are reported elsewhere."""
    try:
        identity_of(directory)
    except OlderFormat:
        return True
    except StorageError, InvalidArgument:
        return False
    return False
