"""Pauses a test run's processes for 0.7 s after each second, until stdin closes: `python freezer.py PID MARK`.

Affects the descendants of PID, and daemons with MARK in their environment. A process stopped by a test stays stopped.
PID itself keeps running, because a shell would treat it as a suspended job.
"""

import contextlib
import os
import select
import signal
import sys
import time
from pathlib import Path

RUN_S = 1.0
FREEZE_S = 0.7
STOP_BIT = 1 << (signal.SIGSTOP - 1)


def processes_of(root: int, mark: bytes) -> list[int]:
    """Return the pids to pause, parents first."""
    children: dict[int, list[int]] = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            parent = int((folder / "stat").read_bytes().rpartition(b")")[2].split()[1])
            children.setdefault(parent, []).append(int(folder.name))
    found = [pid for pid in children.pop(root, []) if pid != os.getpid()]
    for pid in children.get(1, []):
        with contextlib.suppress(OSError):
            if pid != root and mark in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0"):
                found.append(pid)
    for pid in found:
        found += children.pop(pid, [])
    return found


def is_stopping(pid: int) -> bool:
    """Whether the process has stopped, or has been sent SIGSTOP."""
    status = dict(
        line.split(":\t", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if ":\t" in line
    )
    return status["State"][0] in "Tt" or bool(int(status["ShdPnd"], 16) & STOP_BIT)


def freeze_once(root: int, mark: bytes) -> None:
    """Pause the processes once. Parents stop first and resume last, so tests cannot signal in between."""
    frozen = []
    try:
        for pid in processes_of(root, mark):
            with contextlib.suppress(OSError):
                if not is_stopping(pid):
                    os.kill(pid, signal.SIGSTOP)
                    frozen.append(pid)
        time.sleep(FREEZE_S)
    finally:
        for pid in reversed(frozen):
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGCONT)


if __name__ == "__main__":
    while not select.select([sys.stdin], [], [], RUN_S)[0]:
        freeze_once(int(sys.argv[1]), sys.argv[2].encode())
