"""`Address`: which store in which database. Its text never shows the password."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from tenure._postgresql import troubles
from tenure.config import refuse
from tenure.errors import InvalidArgument

try:
    import psycopg
    from psycopg.conninfo import conninfo_to_dict
except ImportError as error:
    message = f"a store in PostgreSQL needs psycopg 3 ({error}): pip install 'psycopg[binary]'"
    raise InvalidArgument(message, field="url") from error

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

__all__ = ["Address", "schema_of"]

NAME = re.compile(r"[A-Za-z0-9_-]{1,56}")
CONNECT_S = 3
NOT_A_URL = (
    "libpq does not accept it. Write postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with percent-encoding for "
    "the characters @ : / ? # % and spaces in the password, and check the names of its parameters"
)


def schema_of(name: str) -> str:
    """Return the name of a store's schema. It needs no escaping inside quotes."""
    if type(name) is not str or not NAME.fullmatch(name):
        raise refuse("name", f"{name!r} is not 1 to 56 letters, digits, underscores or hyphens")
    return f"tenure_{name}"


class Address:
    """A URL, libpq's parameters, or a function that connects; and the store's name.

    Attributes:
        parameters: for libpq; None with a function.
    """

    def __init__(self, source: str | Mapping[str, str] | Callable[[], psycopg.Connection[Any]], name: str) -> None:
        self.name = name
        self.schema = schema_of(name)
        self._function = source if callable(source) else None
        self.parameters = (
            None if callable(source) else parameters_of(source) if isinstance(source, str) else dict(source)
        )

    def __str__(self) -> str:
        if (given := self.parameters) is None:
            return f"the store {self.name!r} in PostgreSQL"
        user, port = given.get("user"), given.get("port")
        server = f"{f'{user}@' if user else ''}{given.get('host', '')}{f':{port}' if port else ''}"
        return f"the store {self.name!r} in postgresql://{server}/{given.get('dbname', '')}"

    def connect(self) -> psycopg.Connection[Any]:
        """Make a connection. It blocks, and may run the application's code. Raises `Trouble`."""
        try:
            connection = self._connect()
        except psycopg.Error as error:
            raise troubles.of_connecting(str(error)) from None  # its attributes have the password
        except Exception as error:  # noqa: BLE001 - as a service for passwords may be out of reach
            raise troubles.Trouble(f"the function that connects has raised {error!r}") from None
        if not isinstance(connection, psycopg.Connection):
            text = (
                f"the function that connects has returned a {type(connection).__name__}: return `psycopg.connect(...)`"
            )
            raise troubles.Trouble(text, InvalidArgument)
        return connection

    def _connect(self) -> object:
        if self._function is not None:
            if isinstance(connection := self._function(), psycopg.Connection):
                connection.commit()  # its settings, if it has made any
            return connection
        assert self.parameters is not None
        defaults: dict[str, Any] = {"connect_timeout": CONNECT_S, "fallback_application_name": "tenure"}
        if "," in self.parameters.get("host", "") and psycopg.pq.version() >= 140000:
            defaults["target_session_attrs"] = "primary"
        defaults |= self.parameters
        return psycopg.connect(**defaults)


def parameters_of(url: str) -> dict[str, str]:
    """The messages of libpq quote the URL, so they are not passed on."""
    try:
        found = {name: str(value) for name, value in conninfo_to_dict(url.strip()).items()}
    except (psycopg.Error, ValueError):
        found = None
    # With an unescaped character in the password, a part of it would appear as the host, the port or the database.
    if (
        found is None
        or "@" in found.get("host", "").lstrip("@") + found.get("dbname", "")
        or not re.fullmatch(r"[\d,]*", found.get("port", ""))
    ):
        raise refuse("url", NOT_A_URL)
    return found
