"""`Trouble`: why PostgreSQL does not serve the store, in words that name the cause and the remedy."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tenure.errors import DiskFull, InvalidArgument, Refused, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.errors import TenureError

__all__ = ["BUSY", "MISSING", "STANDBY", "Trouble", "of_connecting", "of_statement"]

BUSY = "55P03"  # lock_not_available
NO_KEY = "42P10"  # no unique index fits an ON CONFLICT clause
MISSING = {"3F000", "42P01", "42883"}  # no such schema, table or function
STANDBY = "the server is a standby: give the address of the primary"
UNREACHABLE = "check that it runs, and that this machine can reach it"
GRANT = "have its owner run what `tenure postgresql schema --role ROLE` prints"

REFUSED_LOGIN = re.compile(
    r"authentication failed|no password supplied|role .* (does not exist|is not permitted)|no such user"
)
REFUSED_ACCESS = re.compile(r"no pg_hba\.conf entry|pg_hba\.conf rejects|permission denied for database")
NO_DATABASE = re.compile(r"database .* does not exist|no such database")


class Trouble(Exception):
    """The instance tries again, whatever the cause.

    Attributes:
        error: makes the error for a caller, if only an operator can remove the cause. None: it is an outage.
        state: PostgreSQL's code, if the statement is known to have had no effect.
    """

    def __init__(self, text: str, error: Callable[[str], TenureError] | None = None, state: str | None = None) -> None:
        super().__init__(text)
        self.error = error
        self.state = state

    @property
    def is_lasting(self) -> bool:
        """Whether the store's arguments or its role are wrong, so that `open` raises."""
        return self.error in {Unauthorized, InvalidArgument}


def one_line(text: str) -> str:
    return " ".join(text.strip().partition("\n")[0].split()).removesuffix(".")


def of_connecting(text: str) -> Trouble:
    """Interpret libpq's message, which has no code."""
    said = one_line(text).removeprefix("connection failed: ")
    if REFUSED_LOGIN.search(text):
        return Trouble(f"the login was refused ({said}): correct the user or the password", Unauthorized)
    if REFUSED_ACCESS.search(text):
        return Trouble(f"the login was refused ({said}): allow this role to connect from here", Unauthorized)
    if NO_DATABASE.search(text):
        return Trouble(f"the database is missing ({said}): create it, or correct its name", InvalidArgument)
    if "too many" in text or "connection slots" in text or "no more connections" in text:
        return Trouble(f"the server has no free connection ({said}): use shared=True, or a pooler")
    if "hot standby mode" in text:
        return Trouble(STANDBY)
    return Trouble(f"the server cannot be reached ({said}): {UNREACHABLE}")


def of_statement(state: str, text: str, *, is_rolled_back: bool) -> Trouble:
    """Interpret an error of the server. A pooler's errors have the class 08, and say nothing about the statement."""
    said, known = one_line(text), state if is_rolled_back and not state.startswith("08") else None
    if state == "53100":
        return Trouble(f"the server's disk is full ({said}): make room there", DiskFull, known)
    if state == "42501":
        return Trouble(f"a permission is missing ({said}): {GRANT}", Unauthorized, known)
    if state == "25006":
        return Trouble(f"the database is read-only ({said}): make it writable", Refused, known)
    if state == BUSY:
        return Trouble(
            "another instance's write takes long to commit: check the server's disk and standbys", None, known
        )
    if state == NO_KEY:
        return Trouble("the store's tables have no primary key: wait for their restore to end", None, known)
    if state in MISSING:
        remedy = "restore it, or restart this process for an empty store"
        return Trouble(f"the store's schema has disappeared ({said}): {remedy}", None, known)
    if NO_DATABASE.search(text) or REFUSED_LOGIN.search(text):  # a pooler logs in with the first statement
        return of_connecting(text)
    return Trouble(f"the server has failed a statement ({said}): see its log", None, known)
