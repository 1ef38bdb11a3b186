"""How a command reaches the data: through a member's Redis address, or through a data directory on this machine.

Exit codes: 0 done; 1 no such key, refused or not reached; 2 a wrong command line; 3 the outcome is unknown.
"""

from __future__ import annotations

import functools
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from tenure.cli.admin_options import EXIT_REFUSED, EXIT_UNKNOWN, leave, trust
from tenure.cli.directory_type import Directory
from tenure.cli.password_files import password_in
from tenure.errors import InvalidArgument, OutcomeUnknown, TenureError, Timeout, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.store import Store

__all__ = ["with_store"]

PASSWORD_VARIABLE = "TENURE_REDIS_PASSWORD"
FILE = click.Path(dir_okay=False, path_type=Path)


def with_store(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that find a store, pass it and the timeout to `command`, and turn errors into exit codes."""

    @click.option(
        "--redis",
        "addresses",
        envvar="TENURE_REDIS",
        metavar="HOST:PORT",
        help="Redis address of a member, or several with commas. [default: $TENURE_REDIS]",
    )
    @click.option(
        "--directory",
        type=Directory(exists=True, path_type=Path),
        help="In place of --redis: the data directory of a member on this machine, shared or stopped.",
    )
    @click.option("--password-file", type=FILE, help=f"File with the Redis password. [default: ${PASSWORD_VARIABLE}]")
    @click.option(
        "--ca",
        envvar="TENURE_CA",
        type=FILE,
        help="With --redis: use TLS, and trust the authority in this file. [default: $TENURE_CA]",
    )
    @click.option(
        "--timeout",
        type=click.FloatRange(0.05),
        default=10.0,
        show_default=True,
        help="For keys, locks and schedules: seconds to wait for an answer.",
    )
    @functools.wraps(command)
    def run(
        addresses: str | None,
        directory: Path | None,
        password_file: Path | None,
        ca: Path | None,
        timeout: float,
        **arguments: Any,
    ) -> None:
        is_typed = click.get_current_context().get_parameter_source("addresses") is ParameterSource.COMMANDLINE
        if is_typed if directory is not None else addresses is None:
            raise click.UsageError("Give either --redis or --directory.")
        try:
            if directory is not None:
                run_in(directory, command, timeout, arguments)
            else:
                with connection(addresses or "", password_file, ca, timeout) as store:
                    command(store, timeout, **arguments)
        except Unauthorized as error:
            leave(f"tenure: {error} (see --password-file or ${PASSWORD_VARIABLE})", EXIT_REFUSED)
        except Timeout as error:
            leave(f"tenure: {addresses}: {error}", EXIT_REFUSED)
        except TenureError as error:
            leave(f"tenure: {error}", EXIT_UNKNOWN if isinstance(error, OutcomeUnknown) else EXIT_REFUSED)

    return run


def run_in(directory: Path, command: Callable[..., None], timeout_s: float, arguments: dict[str, Any]) -> None:
    """Run a command on the store in a data directory."""
    from tenure.cli.data_directory import NO_MAJORITY, open_directory

    with open_directory(directory) as store:
        try:
            store.exists(b"", timeout=timeout_s)  # otherwise `watch` would wait in silence
            command(store, timeout_s, **arguments)
        except Timeout as error:
            leave(f"tenure: {directory}: {error}. {NO_MAJORITY}", EXIT_REFUSED)


def connection(addresses: str, password_file: Path | None, ca: Path | None, timeout_s: float) -> Store:
    """Connect as the options say."""
    from tenure._remote.store import connect

    password = os.environ.get(PASSWORD_VARIABLE) or None
    try:
        if password_file is not None:
            password = password_in(password_file.read_text(encoding="utf-8-sig"), password_file)
    except (OSError, UnicodeDecodeError) as error:
        raise click.BadParameter(f"cannot read {password_file}: {error}", param_hint="--password-file") from None
    try:
        return connect(addresses, password=password, tls=None if ca is None else trust(ca), timeout=timeout_s)
    except InvalidArgument as error:
        raise click.BadParameter(str(error), param_hint="--redis") from None
