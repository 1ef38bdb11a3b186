"""The variables that describe a store. An empty one counts as not set.

A shell removes the quotes of a `.env` file, and `docker run --env-file` keeps them. Both give the same result here.
"""

from __future__ import annotations

import dataclasses
import difflib
import logging
import os

from tenure._password_files import read_password
from tenure.config import Config, refuse

__all__ = ["MEMBER", "SETTINGS", "client_password", "member_id", "unquoted", "variable", "warn_of_typos"]

logger = logging.getLogger("tenure.engine")

PREFIX = "TENURE_"
QUOTES = ('""', "''", "\u201c\u201d")  # the last ones come from pages that text was copied from
# The names after the prefix, in lower case.
SETTINGS = tuple(field.name for field in dataclasses.fields(Config))
MEMBER = (
    *("cluster", "member_id", "members", "listen", "redis_listen", "admin_listen"),
    *("redis_password", "redis_password_file", "admin_token", "admin_token_file"),
)
OTHERS = ("url", "ca", "redis", "admin", "schedules", "allow_empty")


def unquoted(text: str) -> str:
    """Remove the white space and the quotes around a value."""
    text = text.strip().removeprefix("\ufeff")
    return text[1:-1].strip() if len(text) > 1 and text[0] + text[-1] in QUOTES else text


def variable(name: str) -> str | None:
    """Return the variable for a name such as "member_id"."""
    return unquoted(os.environ.get(PREFIX + name.upper(), "")) or None


def client_password() -> str | None:
    """Return the members' Redis password. Like `tenure serve`, it takes a password's quotes for a part of it."""
    if (file := variable("redis_password_file")) is not None:
        return read_password(file, "TENURE_REDIS_PASSWORD_FILE")
    return os.environ.get("TENURE_REDIS_PASSWORD") or None


def member_id() -> int | None:
    """Return `TENURE_MEMBER_ID`."""
    if (text := variable("member_id")) is None:
        return None
    if not text.isdecimal() or int(text) < 1:
        raise refuse("TENURE_MEMBER_ID", f"{text!r} is not a whole number above 0")
    return int(text)


def warn_of_typos() -> None:
    """Log what is probably a mistake. It is no error: programs have variables of their own, and passwords are free."""
    known = [name.upper() for name in (*SETTINGS, *MEMBER, *OTHERS)]
    for name in [name.removeprefix(PREFIX) for name in os.environ if name.startswith(PREFIX)]:
        if name not in known and (like := difflib.get_close_matches(name, known, 1, 0.85)):
            logger.warning("tenure does not read the variable %s%s: did you mean %s%s?", PREFIX, name, PREFIX, like[0])
    for name in ("TENURE_REDIS_PASSWORD", "TENURE_ADMIN_TOKEN"):
        if (text := os.environ.get(name, "")) != unquoted(text):
            logger.warning("%s has quotes or spaces around it, which count as a part of it: remove them", name)
