"""Writes credential files for `tenure secret`, `tenure init` and `tenure certificate`."""

import contextlib
import os
lazy from pathlib import Path

__all__ = ["create_private", "replace_atomically"]


def create_private(file: Path, text: str) -> None:
    """Create a file that only its owner can read. Raises `FileExistsError` if the file exists."""
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as stream:
        stream.write(text)
        stream.flush()
        os.fsync(stream.fileno())


def replace_atomically(file: Path, text: str) -> None:
    """Replace a file, keeping its owner and mode. A member that reloads the file never sees a partial one."""
    temporary = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        create_private(temporary, text)
        before = file.stat()
        if hasattr(os, "chown"):  # missing on Windows
            os.chown(temporary, before.st_uid, before.st_gid)
        temporary.chmod(before.st_mode & 0o777)
        temporary.replace(file)
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
