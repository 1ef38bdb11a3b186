"""Lists the threads of a process, including those that compiled code started."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import NamedTuple

EXITING = 0x4  # PF_EXITING, among the kernel's flags of a thread


class Thread(NamedTuple):
    name: str
    state: str  # as `ps` shows it
    id: int


def threads_of(process: int | str = "self") -> list[Thread]:
    """The threads that have not ended. The kernel still lists a thread for a moment after it has been joined."""
    found = []
    for task in Path(f"/proc/{process}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name, _, rest = (task / "stat").read_text().partition("(")[2].rpartition(")")
            fields = rest.split()
            if not int(fields[6]) & EXITING:
                found.append(Thread(name, fields[0], int(task.name)))
    return found
