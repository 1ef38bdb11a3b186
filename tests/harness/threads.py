"""Lists the threads of a process, including those that compiled code started."""

import contextlib
from pathlib import Path
from typing import NamedTuple

from tests.harness.waiting import wait_until

EXITING = 0x4  # the kernel's PF_EXITING task flag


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


def sleeps_of(thread_id: int) -> int | None:
    """Return a thread's voluntary context switch count, or None if it is not sleeping."""
    lines = Path(f"/proc/{thread_id}/task/{thread_id}/status").read_text().splitlines()
    status = dict(line.split(":\t", 1) for line in lines if ":\t" in line)
    return int(status["voluntary_ctxt_switches"]) if status["State"].startswith("S") else None


def wait_until_asleep(*thread_ids: int) -> None:
    """Wait until each thread stays asleep between two polls, which excludes threads waiting for the GIL."""
    before: dict[int, int | None] = {}
    pending = set(thread_ids)

    def all_have_slept() -> bool:
        for id in list(pending):
            sleeps = sleeps_of(id)
            if sleeps is not None and sleeps == before.get(id):
                pending.remove(id)
            before[id] = sleeps
        return not pending

    wait_until(all_have_slept, "the threads are asleep")
