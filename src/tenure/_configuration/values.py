"""Decides what the one value of `tenure.open` names. This module loads no compiled code for a URL.

Earlier releases took any text for a directory. So a value that a program spells out stays a directory unless it is
clearly something else, and a directory that holds a member always does. The value of `TENURE_URL` is checked harder:
a mistake there must not quietly found an empty store.
"""

from __future__ import annotations

import dataclasses
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure._configuration.variables import unquoted, warn_of_typos
from tenure._installation import has_compiled_core
from tenure._urls import SCHEME, MembersUrl, PostgresqlUrl, parse_url
from tenure.config import refuse

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["URL_VARIABLE", "Directory", "Location", "SettingsFile", "Value", "location_of"]

Value: TypeAlias = "str | os.PathLike[str] | Callable[[], Any]"
Location: TypeAlias = "Directory | SettingsFile | MembersUrl | PostgresqlUrl"

URL_VARIABLE = "TENURE_URL"
ALWAYS_WRONG = (
    (r"(export )?\w+=\W?[\w+]+://.*", "begins with a name and =: give only what follows the ="),
    (r"(?=.*\b(host|dbname)=)\w+=\S*(\s+\w+=\S*)+", "is a connection string: write postgresql://user@host/database"),
    (r"[^/]*[\s\"'][\w+]+://.*", "has text or a quote before its URL: remove that"),
)
WRONG_IN_THE_VARIABLE = (
    (r"(export )?TENURE_\w+=.*", "begins with a name and =: give only what follows the ="),
    (r".*\$[{(A-Za-z_].*", "has a $ that nothing has replaced: write the value itself"),
    (r"[\"'].*|.*[\"']", "has a quote without its partner, or text after its quotes"),
    (r".*\s#.*", "ends with a comment: put the comment on a line of its own"),
    (r"[^/]*(:\d+([,/?].*)?|@.*)|[^/]*://.*", "is an address without a scheme: begin with tenure:// or postgresql://"),
    (r"(?i)(tenures?|rediss?|postgres(ql)?)(:|//).*", "has a mistyped scheme: write :// after it"),
    (r".*\?\w+=.*", "is a path with a query: set variables such as TENURE_MEMBER_ID instead"),
)


@dataclasses.dataclass(frozen=True)
class Directory:
    """A member's directory. Variables describe only the member of `TENURE_URL`, since a program may open others."""

    name: str
    takes_variables: bool


@dataclasses.dataclass(frozen=True)
class SettingsFile:
    """The file that `tenure serve` reads."""

    path: Path


def location_of(value: Value | None) -> Location:
    """Interpret a value; None: that of `TENURE_URL`. Nothing is created.

    Raises:
        InvalidArgument: the value is missing or mistyped. The message does not repeat it.
        CredentialsError: the password file of a URL cannot be used.
    """
    in_variable = os.environ.get(URL_VARIABLE)
    if value is None:
        value = in_variable or ""
        if in_variable is None:
            raise refuse(URL_VARIABLE, "is not set: set it to a directory or a URL, or pass one to `tenure.open`")
    if not isinstance(value, str | bytes | os.PathLike):
        if callable(value):
            return PostgresqlUrl(value)
        raise refuse("directory", f"expected a path or a URL, not {type(value).__name__}")
    given = os.fsdecode(value)
    text = unquoted(given)
    is_variable = in_variable is not None and text == unquoted(in_variable)
    if is_variable:
        warn_of_typos()
    if holds_data(given):
        return Directory(given, is_variable)
    if SCHEME.match(text):
        return parse_url(text)
    if is_variable and not text:
        raise refuse(URL_VARIABLE, "is empty: set it to a directory or a URL")
    for pattern, why in (*ALWAYS_WRONG, *(WRONG_IN_THE_VARIABLE if is_variable else ())):
        if re.fullmatch(pattern, text, re.DOTALL) and not os.path.isdir(text):  # noqa: PTH112 - see `holds_data`
            raise refuse(URL_VARIABLE if is_variable else "directory", why)
    if text.endswith(".toml") and not os.path.isdir(text):  # noqa: PTH112
        return SettingsFile(Path(os.path.expanduser(text)))  # noqa: PTH111 - `Path` raises for an unknown user
    return Directory(text if is_variable else given, is_variable)


def holds_data(name: str) -> bool:
    if not os.path.isdir(name) or not has_compiled_core():  # noqa: PTH112 - `Path` raises for a name that is too long
        return False
    from tenure.engine._directory.names import holds_member

    return holds_member(Path(name))
