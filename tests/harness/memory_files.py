"""Finds the memory files in which the stores of this process keep their data."""

from pathlib import Path


def memory_files() -> dict[int, Path]:
    links = [one for one in Path("/proc/self/fd").iterdir() if one.exists() and "tenure-store" in str(one.readlink())]
    return {one.stat().st_ino: one for one in links}
