"""The `differed-N.pickle` files, which keep the states of a replicated object that repairs have replaced.

They are only for the operator: tenure never reads them. Callers must hold the directory lock.
"""

import contextlib
import re
from pathlib import Path

from tenure.engine._directory.members_file import replace_file

FILE_NAME_PATTERN = re.compile(r"differed-([0-9]+)\.pickle")
NEWEST_FILES = 3  # the oldest file is kept as well, since it is the closest to the cause


def write(directory: str, data: bytes, *, sync: bool) -> str:
    """Write the next file, prune the others, and return its name. Raises `StorageError` if it cannot be written."""
    names = (FILE_NAME_PATTERN.fullmatch(path.name) for path in Path(directory).glob("differed-*"))
    numbers = sorted(int(name[1]) for name in names if name)
    numbers.append(max(numbers, default=0) + 1)
    paths = [Path(directory) / f"differed-{number}.pickle" for number in numbers]
    replace_file(paths[-1], data, sync=sync, mode=0o600)
    for path in paths[1:-NEWEST_FILES]:
        with contextlib.suppress(OSError):
            path.unlink()
    return paths[-1].name
