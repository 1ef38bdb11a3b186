"""Starts the keeper process. The caller must own the directory's holder lock.

The keeper's standard input is a socket. The caller sends the holder lock and the member's arguments over that socket,
then uses it to attach. This keeps passwords off the command line and gives the keeper a client from the start.
The keeper inherits the caller's environment and working directory, so relative paths still work.
"""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path
lazy import socket

from tenure._process.fork_gate import get_logger
from tenure._process.forks import is_uwsgi_master
from tenure._process.threads import daemon_thread
from tenure._shared.descriptors import call_with_forks_blocked, private_pair
from tenure._shared.keeper import SIGNALS
from tenure._shared.messages import send
from tenure._shared.release_on_death import open_parent_pidfd
lazy from tenure._shared.descriptors import Descriptor
lazy from tenure._shared.directory import SharedDirectory
lazy from tenure._shared.succession import Plan

logger = get_logger("tenure.sharing")


def start_keeper(directory: SharedDirectory, holder_lock: Descriptor, plan: Plan, *, outlives: bool) -> socket.socket:
    """Start a keeper and return a connection to it. The connection closes if the keeper cannot open the member.

    If `outlives` is true, the keeper waits for new workers after the last one exits, unless the application server
    (this process's parent) has exited too.

    Raises:
        OSError: no keeper can be started.
    """
    python = find_interpreter()
    ours, private_end = private_pair()
    # The keeper inherits this mask, so these signals cannot kill it while it starts.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        process = call_with_forks_blocked(spawn, python, directory.path, private_end)
        if not is_uwsgi_master():  # uWSGI's master reaps its children itself
            with contextlib.suppress(RuntimeError):  # we are exiting, so another process will reap the keeper
                daemon_thread("tenure-keeper", reap, process, directory.path).start()
        server = open_parent_pidfd() if outlives else None
        send(
            ours, plan.plain(), [descriptor.fileno() for descriptor in (holder_lock, server) if descriptor is not None]
        )
    except BaseException:
        ours.close()
        private_end.close()
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return ours


def reap(process: subprocess.Popen[bytes], path: Path) -> None:
    """Wait for the keeper to exit, and warn if it was killed by a signal. Only the parent can see the exit status."""
    if (status := process.wait()) < 0:
        name = next((sig.name for sig in signal.Signals if sig == -status), f"signal {-status}")
        logger.warning("the keeper of %s, process %d, was killed by %s", path, process.pid, name)


def spawn(python: str, path: Path, private_end: socket.socket) -> subprocess.Popen[bytes]:
    """Start the keeper process with `private_end` as its standard input, and close that socket.

    No other thread may fork during this call, or its child would keep `Popen`'s internal pipe open and block `Popen`.
    """
    with private_end:  # use a copy: gevent's `Popen` forks, which would close the original in the child
        theirs = private_end.dup()
    with theirs:
        return subprocess.Popen(
            [python, "-P", "-m", "tenure.keeper", path],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,  # an inherited pipe would not reach EOF until the keeper exits
            stderr=subprocess.DEVNULL,
            env=os.environ | {"PYTHONPATH": search_path(), "PYTHONWARNINGS": "ignore"},
            start_new_session=True,
        )


def find_interpreter() -> str:
    """Return the path of the Python interpreter for the keeper. Raises `OSError` if none is found."""
    if not getattr(sys, "frozen", False):
        if Path(sys.executable or "").name.startswith("python"):
            return sys.executable
        if "uwsgi" in sys.modules:  # uWSGI embeds an installed Python, but sets `sys.executable` to itself
            name = f"python{sys.version_info.major}.{sys.version_info.minor}{sys.abiflags}"
            for prefix in (sys.exec_prefix, sys.base_exec_prefix):
                if os.access(path := Path(prefix, "bin", name), os.X_OK):
                    return str(path)
    raise OSError(f"{sys.executable!r} is not a Python interpreter")


def search_path() -> str:
    """Build a PYTHONPATH from `sys.path`, so that the keeper imports the same copy of tenure.

    The standard library goes before any directory that would shadow one of its modules, for example with a `queue.py`.
    Application servers tolerate such files, because they import the real modules before adding the project to the path.
    """
    paths = list(map(os.path.abspath, sys.path))
    library = [str(Path(os.__file__).parent), *(path for path in paths if path.endswith("lib-dynload"))]
    at = next((at for at, path in enumerate(paths) if may_shadow_stdlib(path)), 0)
    return os.pathsep.join(dict.fromkeys([*paths[:at], *library, *paths[at:]]))


def may_shadow_stdlib(folder: str) -> bool:
    """Whether anything in `folder` has the name of a standard library module."""
    try:
        return any(entry.stem in sys.stdlib_module_names for entry in Path(folder).iterdir())
    except OSError:
        return False
