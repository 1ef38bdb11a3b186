"""Starts the keeper, in the process that has the holder lock on the directory.

That process sends the holder lock and the member's arguments to the keeper's standard input, a socket, and then
attaches over that socket. So no password appears in a command line, and a keeper never waits for a first client. The
keeper has its starter's environment and working directory, so that relative paths keep their meaning.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger
from tenure._process.forks import is_uwsgi_master
from tenure._shared.deaths import pidfd_of_parent
from tenure._shared.descriptors import between_forks, private_pair
from tenure._shared.keeper import SIGNALS
from tenure._shared.messages import send

if TYPE_CHECKING:
    import socket

    from tenure._shared.descriptors import Descriptor
    from tenure._shared.directory import SharedDirectory
    from tenure._shared.succession import Plan

__all__ = ["start_keeper"]

logger = get_logger("tenure.sharing")


def start_keeper(directory: SharedDirectory, holder_lock: Descriptor, plan: Plan, *, outlives: bool) -> socket.socket:
    """Start a keeper and return a connection to it, which ends if it cannot open the member.

    If it `outlives` its processes, this process's parent counts as their server.

    Raises:
        OSError: no keeper can be started.
    """
    python = interpreter()
    ours, private_end = private_pair()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)  # inherited, so that no signal kills it while it starts
    try:
        process = between_forks(spawn, python, directory.path, private_end)
        if not is_uwsgi_master():  # which reaps its children itself
            with contextlib.suppress(RuntimeError):  # this interpreter is exiting, so another process reaps it
                threading.Thread(target=reap, args=(process, directory.path), name="tenure-keeper", daemon=True).start()
        server = pidfd_of_parent() if outlives else None
        send(ours, plan.plain(), [one.fileno() for one in (holder_lock, server) if one is not None])
    except BaseException:
        ours.close()
        private_end.close()
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return ours


def reap(process: subprocess.Popen[bytes], path: Path) -> None:
    """Wait for the keeper's end. Only its parent can learn which signal has ended it."""
    if (status := process.wait()) < 0:
        name = next((one.name for one in signal.Signals if one == -status), f"signal {-status}")
        logger.warning("the keeper of %s, process %d, was killed by %s", path, process.pid, name)


def spawn(python: str, path: Path, private_end: socket.socket) -> subprocess.Popen[bytes]:
    """Start the keeper's process with this socket as its input, and close the socket.

    No fork may come between: `Popen` waits until all copies of a pipe are closed, and a worker would keep its copy.
    """
    with private_end:  # gevent starts processes by a fork, which would close it
        theirs = private_end.dup()
    with theirs:
        return subprocess.Popen(
            [python, "-P", "-m", "tenure.keeper", path],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,  # the reader of an inherited pipe would wait for the keeper's end
            stderr=subprocess.DEVNULL,
            env=os.environ | {"PYTHONPATH": search_path(), "PYTHONWARNINGS": "ignore"},
            start_new_session=True,
        )


def interpreter() -> str:
    """Return the program that runs the keeper. Raises `OSError` if there is none."""
    if not getattr(sys, "frozen", False):
        if Path(sys.executable or "").name.startswith("python"):
            return sys.executable
        if "uwsgi" in sys.modules:  # it embeds an installed Python, and gives its own path as the executable
            name = f"python{sys.version_info.major}.{sys.version_info.minor}{sys.abiflags}"
            for prefix in (sys.exec_prefix, sys.base_exec_prefix):
                if os.access(found := Path(prefix, "bin", name), os.X_OK):
                    return str(found)
    raise OSError(f"{sys.executable!r} is not a Python interpreter")


def search_path() -> str:
    """Return where this process finds modules, so that the keeper runs the same tenure.

    A server has imported much of the standard library before it adds the project's folder. The keeper has not, so the
    library is placed before any folder that would hide one of its modules, as a project's `queue.py` does.
    """
    paths = list(map(os.path.abspath, sys.path))
    library = [str(Path(os.__file__).parent), *(path for path in paths if path.endswith("lib-dynload"))]
    at = next((at for at, path in enumerate(paths) if has_standard_name(path)), 0)
    return os.pathsep.join(dict.fromkeys([*paths[:at], *library, *paths[at:]]))


def has_standard_name(folder: str) -> bool:
    """Whether a folder has an entry that is named like a module of the standard library."""
    try:
        return any(entry.stem in sys.stdlib_module_names for entry in Path(folder).iterdir())
    except OSError:
        return False
