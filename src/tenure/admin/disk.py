"""Measures the size of a member's files and the free space on their file system."""

import contextlib
import shutil
from pathlib import Path

lazy from tenure._observation.schema import Disk

__all__: list[str] = []


def disk_usage(directory: str) -> Disk:
    """Return the disk usage in bytes. Raises `OSError` if the directory cannot be read."""
    usage = shutil.disk_usage(directory)
    return {
        "log_bytes": total_file_bytes(directory, "wal-*"),
        "snapshot_bytes": total_file_bytes(directory, "snap*"),
        "free_bytes": usage.free,
        "size_bytes": usage.total,
    }


def total_file_bytes(directory: str, pattern: str) -> int:
    total = 0
    for file in Path(directory).glob(pattern):
        with contextlib.suppress(FileNotFoundError):  # the member just deleted the file
            total += file.stat().st_size
    return total
