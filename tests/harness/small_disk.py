"""A real file system that is small enough for a test to fill."""

import contextlib
import errno
import os
import subprocess
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest


@contextlib.contextmanager
def mounted_tmpfs(folder: Path, size_bytes: int) -> Iterator[Path]:
    """Mount a tmpfs on `folder`, or skip the test if that is not allowed."""
    if os.geteuid() != 0:
        pytest.skip("mounting a small tmpfs needs root")
    folder.mkdir(parents=True, exist_ok=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "tmpfs", str(folder)]
    mounted = subprocess.run(command, capture_output=True, text=True, check=False)
    if mounted.returncode != 0:
        pytest.skip(f"no tmpfs can be mounted here: {mounted.stderr.strip()}")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


def fill(folder: Path) -> None:
    """Use up all the free space of a small disk. Call it again if other files have been deleted since."""
    with (folder / "filler").open("ab", buffering=0) as filler:
        for _ in range(4096):
            try:
                filler.write(bytes(1 << 16))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                return
    raise AssertionError(f"{folder} is not on a small disk")
