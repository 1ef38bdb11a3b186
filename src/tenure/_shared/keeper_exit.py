"""Waits for a keeper (see `keeper.py`) to finish exiting, so its directory can be opened without `shared=True`."""

import time
lazy import os

from tenure._process.clock import monotonic_s
from tenure._shared.directory import SharedDirectory
from tenure._shared.messages import receive, send
from tenure.errors import StorageError

IS_ENDING_QUERY = "is_ending"  # a query that only a keeper answers
POLL_INTERVAL_S = 0.01
REPLY_TIMEOUT_S = 5.0  # reply timeout, needed because a suspended keeper never answers
EXIT_TIMEOUT_S = 60.0


def await_ending_keeper(path: str | os.PathLike[str]) -> None:
    """Wait until the directory's holder has exited. Returns early if the holder is not shutting down."""
    deadline = monotonic_s() + EXIT_TIMEOUT_S
    try:
        directory = SharedDirectory(path)
        while monotonic_s() < deadline and may_be_ending(directory):
            time.sleep(POLL_INTERVAL_S)
    except OSError, StorageError:  # the holder belongs to another user, or does not answer
        return


def may_be_ending(directory: SharedDirectory) -> bool:
    if directory.has_attached():
        return False
    if (connection := directory.connect()) is None:  # a closing holder keeps its lock until the member is closed
        holder_lock = directory.take_holder_lock()
        if holder_lock is not None:
            holder_lock.close()
        return holder_lock is None
    with connection:
        connection.settimeout(REPLY_TIMEOUT_S)
        try:
            send(connection, (IS_ENDING_QUERY, (), {}))
            return receive(connection)[0] is True
        except ConnectionError:
            return True
