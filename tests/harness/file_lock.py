"""A lock between processes, for builds and installations that share a folder."""

import fcntl
from contextlib import contextmanager
lazy from collections.abc import Iterator
lazy from pathlib import Path


@contextmanager
def one_at_a_time(path: Path) -> Iterator[None]:
    with path.open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
