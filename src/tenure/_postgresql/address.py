"""`Address`: identifies a store in a PostgreSQL database, and opens connections to that database."""

import copy
import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from tenure._postgresql import errors
from tenure._process.streams import fill_standard_streams
from tenure.config import refuse
from tenure.engine._network.password_files import read_password
from tenure.errors import CredentialsError, InvalidArgument, Unauthorized

try:
    import psycopg
    from psycopg.conninfo import conninfo_to_dict

    from tenure._postgresql.logins import diagnose
except ImportError as error:
    message = f"a store in PostgreSQL needs psycopg 3 ({error}): pip install 'psycopg[binary]'"
    raise InvalidArgument(message, field="url") from error
if not psycopg.Pipeline.is_supported():  # needed to keep stored values out of the server's log
    raise InvalidArgument("a store in PostgreSQL needs libpq 14 or later: pip install 'psycopg[binary]'", field="url")

lazy from collections.abc import Callable, Iterator, Mapping, Sequence

STORE_NAME_PATTERN = re.compile(r"[A-Za-z0-9_-]{1,56}")
CONNECT_TIMEOUT_S = 3
MIN_SERVER_VERSION = 120000
FILE_PARAMETERS = ("passfile", "sslcert", "sslcrl", "sslcrldir", "sslkey", "sslrootcert")
HOST_LIST_PARAMETERS = ("host", "hostaddr", "port")
TARGET, TARGET_VARIABLE = "target_session_attrs", "PGTARGETSESSIONATTRS"
INVALID_URL_ERROR = (
    "libpq cannot parse this URL. Use postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with percent-encoding for "
    "the characters @ : / ? # % and spaces in the password, and check the names of its parameters"
)


def schema_of(name: str) -> str:
    """Validate a store's name and return its SQL schema name. The result needs no escaping inside quotes."""
    if type(name) is not str or not STORE_NAME_PATTERN.fullmatch(name):
        raise refuse("name", f"{name!r} must consist of 1 to 56 letters, digits, underscores or hyphens")
    return f"tenure_{name}"


class Address:
    """A store's name, and how to connect to its database. `str()` never shows the password.

    `source` is a URL, a mapping of libpq parameters, or a function that returns a connection.

    Attributes:
        parameters: libpq's connection parameters, or None if a function opens the connections.
        password_file: a file that is read for each connection, so that the password can be rotated.
        other_passwords: fallback passwords, tried in order if the server rejects the last working password.
    """

    def __init__(
        self,
        source: str | Mapping[str, str] | Callable[[], psycopg.Connection[Any]],
        name: str,
        password_file: str | None = None,
    ) -> None:
        self.password_file = password_file
        self._has_connected = self._has_used_password = False
        self._first_host = 0  # index into the host list
        self.other_passwords: Sequence[str] = ()
        self._accepted_password: str | None = None
        self._diagnosis: tuple[str, errors.ServerError] | None = None  # (libpq's message, its diagnosis)
        self.name = name
        self.schema = schema_of(name)
        self._function = source if callable(source) else None
        self.parameters = (
            None if callable(source) else parse_url_parameters(source) if isinstance(source, str) else dict(source)
        )
        if password_file is not None and self.parameters is not None:
            self.parameters.pop("password", None)
        self._files = absolute_files(self.parameters or {})

    def __str__(self) -> str:
        if (parameters := self.parameters) is None:
            return f"the store {self.name!r} in PostgreSQL"
        user, port = parameters.get("user"), parameters.get("port")
        server = f"{f'{user}@' if user else ''}{parameters.get('host', '')}{f':{port}' if port else ''}"
        return f"the store {self.name!r} in postgresql://{server}/{parameters.get('dbname', '')}"

    def connect_timeout_s(self, factor: int) -> int:
        """Return the connect timeout per host: the user's setting, or else the default multiplied by `factor`."""
        configured = self._configured_timeout() or ""
        return int(configured) if configured.isdecimal() and int(configured) else CONNECT_TIMEOUT_S * factor

    def _configured_timeout(self) -> str | None:
        return (self.parameters or {}).get("connect_timeout", os.environ.get("PGCONNECT_TIMEOUT"))

    @property
    def needs_password(self) -> bool:
        """Whether a password is configured, or the server has asked for one."""
        given = (self.parameters or {}).keys() & {"password", "passfile"}
        if given or self.password_file or os.environ.get("PGPASSWORD") or os.environ.get("PGPASSFILE"):
            return True
        if self._has_connected:
            return self._has_used_password
        # Another process connects for a shared store, and libpq may find a password for it.
        has_service = "service" in (self.parameters or {}) or bool(os.environ.get("PGSERVICE"))
        return has_service or os.path.exists(os.path.expanduser("~/.pgpass"))  # noqa: PTH110, PTH111 - `Path` may raise

    @property
    def has_several_hosts(self) -> bool:
        """Whether the address lists more than one host."""
        return any("," in (self.parameters or {}).get(name, "") for name in HOST_LIST_PARAMETERS)

    @property
    def may_choose_host(self) -> bool:
        """Whether there are several hosts and the user has not set `target_session_attrs`."""
        return self.has_several_hosts and TARGET not in (self.parameters or {}) and TARGET_VARIABLE not in os.environ

    def rotate_hosts(self, reached: tuple[str, str, str], *, skip: int = 0) -> None:
        """Rotate the host list to start `skip` entries after `reached`, a (hostname, IP address, port) tuple."""
        lists = [(self.parameters or {}).get(name, "").split(",") for name in HOST_LIST_PARAMETERS]
        for index in range(max(map(len, lists))):
            if all(
                len(configured) <= max(index, 1) or configured[index] in {"", actual}
                for configured, actual in zip(lists, reached, strict=True)
            ):
                self._first_host = index + skip
                return

    def writable_hosts(self) -> Iterator[Address]:
        """Yield one address per host, in connection order. Each connects only if its host is writable."""
        parameters = self.parameters or {}
        lists = {name: parameters[name].split(",") for name in HOST_LIST_PARAMETERS if name in parameters}
        for index in range(self._first_host, self._first_host + max(map(len, lists.values()))):
            address = copy.copy(self)
            address.parameters = parameters | {name: values[index % len(values)] for name, values in lists.items()}
            address.parameters[TARGET] = "read-write"
            yield address

    def connect(self, factor: int = 1, *, is_brief: bool = False) -> psycopg.Connection[Any]:
        """Open a connection, or raise `ServerError`. Blocks, and calls `source` if that is a function.

        `factor` multiplies the default connect timeout. With `is_brief`, the user's own timeout is ignored.
        """
        if self.parameters is None:
            return self._connect_and_check(None)
        parameters = self._with_defaults(self.parameters, factor) | (
            {"connect_timeout": CONNECT_TIMEOUT_S} if is_brief else {}
        )
        if not self.other_passwords or self.password_file is not None:
            return self._connect_and_check(parameters)
        configured = parameters.get("password")
        *earlier, last = dict.fromkeys([self._accepted_password or configured, *self.other_passwords, configured])
        for password in earlier:
            try:
                return self._connect_and_check(parameters | {"password": password})
            except errors.ServerError as error:
                if error.error is not Unauthorized:
                    raise
        return self._connect_and_check(parameters | {"password": last})

    def _connect_and_check(self, parameters: dict[str, Any] | None) -> psycopg.Connection[Any]:
        try:
            connection = self._connect(parameters)
        except psycopg.Error as error:
            raise self._translate_error(error, parameters) from None  # psycopg's error contains the password
        except Exception as error:  # noqa: BLE001 - for example, a secrets service is unreachable
            raise errors.ServerError(f"the connection function raised {error!r}") from None
        if not isinstance(connection, psycopg.Connection):
            text = (
                f"the connection function returned a {type(connection).__name__}: it must return `psycopg.connect(...)`"
            )
            raise errors.ServerError(text, InvalidArgument)
        if 0 < (version := connection.info.server_version) < MIN_SERVER_VERSION:
            connection.close()
            raise errors.unsupported_server_error(f"version {version // 10000} lacks the setting plan_cache_mode")
        self._has_connected, self._accepted_password = True, (parameters or {}).get("password")
        self._has_used_password |= connection.pgconn.used_password
        return connection

    def _with_defaults(self, given: Mapping[str, str], factor: int) -> dict[str, Any]:
        parameters: dict[str, Any] = {"fallback_application_name": "tenure"}
        if self._configured_timeout() is None:
            parameters["connect_timeout"] = CONNECT_TIMEOUT_S * factor
        if "," in given.get("host", "") and psycopg.pq.version() >= 140000 and TARGET_VARIABLE not in os.environ:
            parameters[TARGET] = "primary"
        if self.password_file is not None:
            try:
                parameters["password"] = read_password(self.password_file, "password_file")
            except CredentialsError as error:
                raise errors.ServerError(str(error)) from None
        parameters |= {**given, **self._files}
        for name in HOST_LIST_PARAMETERS:
            if len(values := given.get(name, "").split(",")) > 1:
                first = self._first_host % len(values)
                parameters[name] = ",".join(values[first:] + values[:first])
        return parameters

    def _connect(self, parameters: dict[str, Any] | None) -> object:
        fill_standard_streams()
        if parameters is not None:
            return psycopg.connect(**parameters)
        assert self._function is not None
        if isinstance(connection := self._function(), psycopg.Connection):
            connection.commit()  # keep any settings that the function changed
        return connection

    def _translate_error(self, error: psycopg.Error, parameters: dict[str, Any] | None) -> errors.ServerError:
        failure = errors.connection_error(text := str(error))
        if isinstance(error, psycopg.errors.ConnectionTimeout):
            return errors.Silence(str(failure))
        # Diagnosing costs a second login, so skip it after the first connection: only `tenure.open` needs the result.
        if failure.error is not None or parameters is None or error.pgconn is None or self._has_connected:
            return failure
        if self._diagnosis is None or self._diagnosis[0] != text:
            self._diagnosis = (text, diagnose(text, parameters, CONNECT_TIMEOUT_S))
        return copy.copy(self._diagnosis[1])


def absolute_files(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters that name files, as absolute paths. libpq reads these files for every connection."""
    files = {
        name: str(Path(path).absolute())
        for name in FILE_PARAMETERS
        if (path := parameters.get(name)) and path != "system"
    }
    if ":" in files.get("sslkey", ""):  # libpq reads such a value as ENGINE:KEY
        del files["sslkey"]
    return files


def parse_url_parameters(url: str) -> dict[str, str]:
    """Parse a URL into libpq's parameters. Errors omit libpq's message, which would quote the password."""
    try:
        parameters = {name: str(value) for name, value in conninfo_to_dict(url.strip()).items()}
    except psycopg.Error, ValueError:
        parameters = None
    if parameters is None:
        refuse_unknown_parameter(url)
    # If the password has an unescaped special character, libpq mistakes part of it for the host, port or database.
    if (
        parameters is None
        or "@" in parameters.get("host", "").lstrip("@") + parameters.get("dbname", "")
        or not re.fullmatch(r"[\d,]*", parameters.get("port", ""))
    ):
        raise refuse("url", INVALID_URL_ERROR)
    return parameters


def refuse_unknown_parameter(url: str) -> None:
    """Raise `InvalidArgument` for an unknown URL parameter, unless the parameter might be part of a password."""
    known = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()} | {"ssl", "requiressl"}
    for pair in url.partition("?")[2].split("&"):
        name = unquote(pair.partition("=")[0])
        if "password" in name or not re.fullmatch(r"[A-Za-z_]+", name):
            return
        if name not in known:
            remedy = (
                "tenure works with connection poolers without it"
                if name == "pgbouncer"
                else "it may be meant for another client"
            )
            raise refuse("url", f"libpq does not recognize the parameter {name!r}: remove it; {remedy}")
