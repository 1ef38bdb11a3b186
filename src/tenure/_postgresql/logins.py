"""Finds out why a login to PostgreSQL failed, even if the server's messages are not in English.

libpq's messages include the SQLSTATE only in verbose mode, which psycopg cannot enable before logging in. If a login
fails with an unrecognized message, this module retries it once in verbose mode, using libpq directly.
"""

import ctypes
import re
import select
import sys
from typing import Any
lazy from collections.abc import Mapping

from psycopg import pq
from psycopg.conninfo import make_conninfo
lazy from psycopg.pq.abc import PGconn

from tenure._postgresql.errors import connection_error, invalid_option_error, one_line
from tenure._process.clock import now_s
from tenure._process.greenlets import unpatched
lazy from tenure._postgresql.errors import ServerError

VERBOSE = 2  # PQERRORS_VERBOSE
SQLSTATE_PATTERN = re.compile(rb": +([0-9][0-9A-Z]{4}): ")
POLL_EVENTS = {int(pq.PollingStatus.READING): select.POLLIN, int(pq.PollingStatus.WRITING): select.POLLOUT}
new_poll = unpatched("select", "poll")


def diagnose(text: str, parameters: Mapping[str, Any], timeout_s: float) -> ServerError:
    """Repeat a failed login to get its SQLSTATE, and return the matching error. `text` is the original message.

    This blocks for up to about `timeout_s` seconds.
    """
    conninfo = make_conninfo("", **parameters).encode()
    connection = pq.PGconn.connect_start(conninfo)
    try:
        if connection.status == pq.ConnStatus.BAD:
            is_wrong = pq.PGconn.ping(conninfo) == pq.Ping.NO_ATTEMPT
            return invalid_option_error(one_line(text)) if is_wrong else connection_error(text)
        match = (
            SQLSTATE_PATTERN.search(read_login_error(connection, now_s() + timeout_s))
            if make_verbose(connection)
            else None
        )
        return connection_error(text, match[1].decode() if match else "")
    finally:
        connection.finish()


def make_verbose(connection: PGconn) -> bool:
    """Have libpq include the SQLSTATE in this connection's errors. Returns False if libpq cannot be found."""
    module = sys.modules[pq.PGconn.__module__]
    try:
        library = module.impl.pq if pq.__impl__ == "python" else ctypes.CDLL(module.__file__)
        library.PQsetErrorVerbosity(ctypes.c_void_p(connection.pgconn_ptr), VERBOSE)
    except AttributeError, OSError:
        return False
    return True


def read_login_error(connection: PGconn, deadline: float) -> bytes:
    status = int(pq.PollingStatus.WRITING)
    while status in POLL_EVENTS:
        poller = new_poll()
        poller.register(connection.socket, POLL_EVENTS[status])
        if not poller.poll(max(0, deadline - now_s()) * 1000):
            return b""
        status = connection.connect_poll()
    return connection.error_message
