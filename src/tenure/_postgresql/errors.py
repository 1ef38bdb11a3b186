"""Translates PostgreSQL failures into `ServerError`, whose message gives the cause and suggests a fix."""

import contextlib
import re
lazy from collections.abc import Callable, Container, Iterator

from tenure.errors import DiskFull, InvalidArgument, Refused, Unauthorized
lazy from tenure.errors import TenureError

LOCK_NOT_AVAILABLE = "55P03"  # lock_not_available
QUERY_CANCELED = "57014"  # query_canceled, for example by statement_timeout
READ_ONLY = "25006"
NO_PRIMARY_KEY_ERROR = "the store's tables have no primary key: if a restore is in progress, wait for it to finish"
UNDEFINED_FUNCTION = "42883"
MISSING_OBJECT_STATES = {"3F000", "42P01", UNDEFINED_FUNCTION}  # no such schema, table or function
UNSUPPORTED_STATES = {"0A000", "42703", "42704"}  # no such feature, column, type or setting
STANDBY_ERROR = (
    "the server is a standby: use the address of the primary. A logical subscriber counts as a standby until its "
    "subscription is dropped"
)
UNREACHABLE_HINT = "check that the server is running and reachable from this machine"
GRANT_HINT = (
    "have the schema's owner run the SQL printed by `tenure postgresql schema --role ROLE`; "
    "every database user that opens the store must be a member of ROLE"
)

LOGIN_REFUSED_PATTERN = re.compile(
    r"authentication failed|no password supplied|role .* (does not exist|is not permitted)|no such user"
)
ACCESS_DENIED_PATTERN = re.compile(r"no pg_hba\.conf entry|pg_hba\.conf rejects|permission denied for database")
NO_DATABASE_PATTERN = re.compile(r"database .* does not exist|no such database")
INVALID_OPTION_PATTERN = re.compile(
    r"invalid [\w ]*value|bad value for|could not match \d+|unrecognized configuration parameter|definition of service"
    r"|invalid command-line argument|unsupported startup parameter"
)
TLS_ERROR_PATTERN = re.compile(
    r"server does not support SSL|certificate file .* does not exist|could not (read|load) .*(certificate|key) file"
    r"|certificate verify failed|does not match host name|private key file .* has group or world access"
)
INVALID_OPTION_STATES = {"42704", "42601", "22023", "55P02"}  # SQLSTATEs for an invalid setting in `options`


class ServerError(Exception):
    """A connection or statement failed. The store's background task retries regardless of the cause.

    Attributes:
        error: the exception class to raise to callers if an operator must fix the problem; None for an outage.
        state: the SQLSTATE, if the statement is known to have had no effect.
        is_standby: whether the server is a standby.
        is_replaced: whether the server is a former primary.
    """

    def __init__(
        self,
        text: str,
        error: Callable[[str], TenureError] | None = None,
        state: str | None = None,
        *,
        is_standby: bool = False,
        is_replaced: bool = False,
    ) -> None:
        super().__init__(text)
        self.error = error
        self.state = state
        self.is_standby = is_standby
        self.is_replaced = is_replaced

    @property
    def is_lasting(self) -> bool:
        """Whether the configuration or credentials are wrong. If so, `tenure.open` raises instead of retrying."""
        return self.error in {Unauthorized, InvalidArgument}


class Silence(ServerError):
    """A connection attempt or statement timed out. The server may just be slow."""


def one_line(text: str) -> str:
    return " ".join(text.strip().partition("\n")[0].split()).removesuffix(".")


def connection_error(text: str, state: str = "") -> ServerError:
    """Convert libpq's message about a failed connection attempt to a `ServerError`.

    The server's part of the message may be in any language, so also pass the SQLSTATE (`state`) when available.
    """
    detail = one_line(text).removeprefix("connection failed: ")
    if ACCESS_DENIED_PATTERN.search(text) or state == "42501":
        return ServerError(
            f"the login was refused ({detail}): allow this role to connect from this machine", Unauthorized
        )
    if LOGIN_REFUSED_PATTERN.search(text) or state.startswith("28"):
        return ServerError(f"the login was refused ({detail}): correct the user or the password", Unauthorized)
    if NO_DATABASE_PATTERN.search(text) or state == "3D000":
        return ServerError(f"the database is missing ({detail}): create it, or correct its name", InvalidArgument)
    if INVALID_OPTION_PATTERN.search(text) or state in INVALID_OPTION_STATES:
        return invalid_option_error(detail)
    if TLS_ERROR_PATTERN.search(text):
        return ServerError(
            f"TLS cannot be used as configured ({detail}): correct sslmode or the certificates", InvalidArgument
        )
    if "too many" in text or "connection slots" in text or "no more connections" in text or state == "53300":
        return ServerError(f"the server has no free connections ({detail}): use shared=True or a connection pooler")
    if "hot standby mode" in text:
        return ServerError(STANDBY_ERROR, is_standby=True)
    return ServerError(f"the server cannot be reached ({detail}): {UNREACHABLE_HINT}")


def invalid_option_error(detail: str) -> ServerError:
    """Return the error for an invalid connection parameter. `detail` is libpq's or the server's message."""
    return ServerError(
        f"a connection parameter is invalid ({detail}): correct the URL or the PG* environment variables",
        InvalidArgument,
    )


def unsupported_server_error(lack: str, state: str | None = None) -> ServerError:
    """Return the error for a server that lacks a feature the store needs."""
    return ServerError(f"the server is not supported ({lack}): use PostgreSQL 12 or later", InvalidArgument, state)


@contextlib.contextmanager
def translate_unsupported(states: Container[str | None]) -> Iterator[None]:
    """Convert errors whose SQLSTATE is in `states` to an "unsupported server" error.

    Use this only around statements that do not depend on the store's schema.
    """
    try:
        yield
    except ServerError as error:
        if error.state not in states:
            raise
        raise unsupported_server_error(str(error).partition("(")[2].rpartition(")")[0], error.state) from None


def statement_error(state: str, text: str, *, is_rolled_back: bool) -> ServerError:
    """Return the error for a statement that failed with the SQLSTATE `state` and the message `text`.

    Connection poolers report errors with SQLSTATE class 08. After such an error, the statement's outcome is unknown.
    """
    detail, known_state = one_line(text), state if is_rolled_back and not state.startswith("08") else None
    if state == "53100":
        return ServerError(f"the server's disk is full ({detail}): free up disk space", DiskFull, known_state)
    if state == "42501":
        return ServerError(f"a required permission is missing ({detail}): {GRANT_HINT}", Unauthorized, known_state)
    if state == READ_ONLY:
        remedy = "after a switchover, point the address at the new primary; otherwise make the database writable"
        return ServerError(f"the database is read-only ({detail}): {remedy}", Refused, known_state)
    if state == LOCK_NOT_AVAILABLE:
        text = "another instance's write is slow to commit, or the tables are locked"
        return ServerError(f"{text}: check the server's disk, its standbys and pg_locks", None, known_state)
    if state == QUERY_CANCELED:
        return Silence(f"a statement took too long ({detail}): check the server's load and pg_locks", None, known_state)
    if state in UNSUPPORTED_STATES:
        return unsupported_server_error(detail, known_state)
    if state == "42P10":  # no unique index fits an ON CONFLICT clause
        return ServerError(NO_PRIMARY_KEY_ERROR, None, known_state)
    if state in MISSING_OBJECT_STATES:
        remedy = "restore it, or restart this process to create an empty store"
        return ServerError(f"the store's schema has disappeared ({detail}): {remedy}", None, known_state)
    # A pooler only logs in to the server at the first statement, so login errors can surface here.
    if NO_DATABASE_PATTERN.search(text) or LOGIN_REFUSED_PATTERN.search(text) or state.startswith(("28", "3D")):
        return connection_error(text, state)
    return ServerError(f"a statement failed on the server ({detail}): check the PostgreSQL log", None, known_state)
