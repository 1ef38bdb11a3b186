"""`tenure get`, `set`, `keys`, `watch` and `locks`: the data of a running cluster, through `tenure.connect`.

Exit codes: 0 done; 1 no such key, refused or not reached; 2 a wrong command line; 3 the outcome is unknown.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import sys
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tenure.cli.admin_options import EXIT_REFUSED, EXIT_UNKNOWN, echo_json, leave, trust
from tenure.cli.password_files import password_in
from tenure.errors import InvalidArgument, OutcomeUnknown, TenureError, Timeout, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.store import Store

__all__ = ["get", "keys", "locks", "set_", "watch"]

PASSWORD_VARIABLE = "TENURE_REDIS_PASSWORD"
FILE = click.Path(dir_okay=False, path_type=Path)

json_lines = click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")


def with_store(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that find a cluster, pass the connection to `command`, and turn errors into exit codes."""

    @click.option(
        "--redis",
        "addresses",
        required=True,
        envvar="TENURE_REDIS",
        metavar="HOST:PORT",
        help="Redis address of a member, or several with commas. [default: $TENURE_REDIS]",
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
        help="With --redis: seconds to wait for an answer.",
    )
    @functools.wraps(command)
    def run(addresses: str, password_file: Path | None, ca: Path | None, timeout: float, **arguments: Any) -> None:
        try:
            with connection(addresses, password_file, ca, timeout) as store:
                command(store, **arguments)
        except Unauthorized as error:
            leave(f"tenure: {error} (see --password-file or ${PASSWORD_VARIABLE})", EXIT_REFUSED)
        except Timeout as error:
            leave(f"tenure: {addresses}: {error}", EXIT_REFUSED)
        except TenureError as error:
            leave(f"tenure: {error}", EXIT_UNKNOWN if isinstance(error, OutcomeUnknown) else EXIT_REFUSED)

    return run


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


def printable(data: bytes) -> str:
    """Stored bytes as one line of text. Control characters are escaped, so that a terminal does not obey them."""
    text = data.decode(errors="backslashreplace")
    return text if text.isprintable() else "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)


def json_text(data: bytes | None) -> str | None:
    """Stored bytes as a JSON string, without losing those that are not UTF-8."""
    return None if data is None else data.decode(errors="surrogateescape")


@click.command("get")
@click.argument("key")
@click.option("--raw", is_flag=True, help="Print exactly the stored bytes, without a line break.")
@with_store
def get(store: Store, key: str, raw: bool) -> None:
    """Print the value of KEY. The exit code is 1 if the key does not exist."""
    value = store.get(os.fsencode(key))
    if value is None:
        leave(f"tenure: the key {key!r} does not exist", EXIT_REFUSED)
    if sys.stdout.isatty() and not raw:
        click.echo("\n".join(map(printable, value.split(b"\n"))))
    else:
        click.echo(value, nl=not raw)


@click.command("set")
@click.argument("key")
@click.argument("value")
@click.option("--ex", type=click.FloatRange(0, min_open=True), help="Let the key expire after this many seconds.")
@with_store
def set_(store: Store, key: str, value: str, ex: float | None) -> None:
    """Set KEY to VALUE, or to standard input if VALUE is `-`. Write `--` before a negative number."""
    store.set(os.fsencode(key), sys.stdin.buffer.read() if value == "-" else os.fsencode(value), ex=ex)


@click.command("keys")
@click.argument("prefix", default="")
@json_lines
@with_store
def keys(store: Store, prefix: str, as_json: bool) -> None:
    """List the keys that begin with PREFIX, including those of Redis collections."""
    # Unlike `store.keys`, a scan transfers no values and is not disturbed by concurrent writes.
    pattern = re.sub(rb"[\\*?\[\]]", rb"\\\g<0>", os.fsencode(prefix)) + b"*"
    cursor = b"0"
    while True:
        cursor, found = store._backend.query([b"SCAN", cursor, b"MATCH", pattern, b"COUNT", b"1000"], None)
        for key in found:
            if as_json:
                echo_json({"key": json_text(key)})
            else:
                click.echo(printable(key))
        if cursor == b"0":
            return


@click.command("watch")
@click.argument("prefix", default="")
@click.option("--count", type=click.IntRange(1), help="End after this many changes. [default: at Ctrl-C]")
@json_lines
@with_store
def watch(store: Store, prefix: str, count: int | None, as_json: bool) -> None:
    """Print each change of the keys that begin with PREFIX as it happens."""
    changes = store.watch(os.fsencode(prefix))
    with contextlib.suppress(KeyboardInterrupt):
        click.echo("tenure: watching for changes", err=True)
        for change in islice(changes, count):
            if as_json:
                echo_json({"key": json_text(change.key), "value": json_text(change.value), "version": change.version})
            elif change.value is None:
                click.echo(f"deleted\t{printable(change.key)}")
            else:
                click.echo(f"set\t{printable(change.key)}\t{printable(change.value)}")


@click.command("locks")
@json_lines
@with_store
def locks(store: Store, as_json: bool) -> None:
    """List the locks and elected roles that are held, with their fencing tokens and the seconds until they expire."""
    from tenure._api.locks.claims import ROLE
    from tenure._api.services.limit_credit import CLAIM

    held = [one for one in store._backend.query([b"TENURE.LOCKS"], None) if not one[0].startswith(CLAIM)]
    if not as_json:
        click.echo(f"kind {'token':>12} {'expires in':>12}  name" if held else "No lock is held.")
    for name, token, left_ms in held:
        kind, name = "role" if name.startswith(ROLE) else "lock", name.removeprefix(ROLE)
        if as_json:
            echo_json({"kind": kind, "name": json_text(name), "token": token, "ttl_s": left_ms / 1000})
        else:
            click.echo(f"{kind} {token:>12} {left_ms / 1000:>10.1f} s  {printable(name)}")
