"""Writes output files atomically and durably."""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import IO
lazy from collections.abc import Iterator

from tenure.engine._directory.members_file import sync_directory
from tenure.migration.report import MigrationError


@contextlib.contextmanager
def new_file(path: Path, *, replace: bool) -> Iterator[IO[bytes]]:
    """Yield a temporary file, readable only by its owner, that becomes `path` if the block succeeds."""
    if path.exists() and not path.is_file():
        raise MigrationError(f"{path} is not a regular file: choose another name")
    if path.exists() and not replace:
        raise MigrationError(f"{path} exists: choose another name, or add --replace")
    final = path.resolve()
    try:
        descriptor, temporary = tempfile.mkstemp(dir=final.parent, prefix=".tenure-", suffix=".partial")
        try:
            with os.fdopen(descriptor, "w+b") as file:
                yield file
                file.flush()
                os.fsync(descriptor)
            Path(temporary).replace(final)
        finally:
            Path(temporary).unlink(missing_ok=True)
        sync_directory(final.parent)
    except OSError as error:
        raise MigrationError(f"cannot write {path}: {error.strerror or error}") from error
