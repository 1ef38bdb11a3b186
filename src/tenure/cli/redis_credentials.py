"""Takes the credentials for the members' Redis addresses from a settings file."""

import dataclasses
import socket
import time
from typing import Any

import click

from tenure._configuration.variable_store import addresses_of
from tenure._configuration.variables import redis_password_variable, variable
from tenure._remote.protocol import TLS_REQUIRED
from tenure.cli.listed_addresses import is_listed, listed_addresses, settings_in_variable
from tenure.engine._network.addresses import split
from tenure.engine._network.urls import MembersUrl
from tenure.errors import TenureError, Timeout

__all__ = ["members_in_settings", "try_listed_credentials", "with_listed_credentials"]

MAX_REPLY_BYTES = 1024
RETRY_DELAY_S = 0.1
TRY_TIMEOUT_S = 3.0
FIRST_PING_TIMEOUT_S = 1.0  # short, so that one silent member does not hold up the command


def members_in_settings(table: dict[str, Any], *, takes_password: bool = True) -> MembersUrl | None:
    """Return the Redis addresses that a settings file lists, with their credentials, or None if it lists none."""
    from tenure._configuration.groups import split_by_group
    from tenure._configuration.settings_file import addresses, config_table, member_tables, redis_password

    members = {id: addresses(id, member) for id, member in member_tables(table.get("members", {})).items()}
    listed = tuple(member.redis for member in members.values() if member.redis is not None)
    if groups := split_by_group(members):
        listed = ("+".join(",".join(str(member.redis) for member in group.values()) for group in groups),)
    if not listed:
        return None
    config = config_table(table, None)
    files = config if isinstance(config, dict) else {}
    uses_tls = "certificate_file" in files
    password = redis_password(table, {}) if takes_password or "redis_password_file" in table else None
    return MembersUrl(listed, password, uses_tls, files.get("authority_file") if uses_tls else None)


def with_listed_credentials(typed: MembersUrl, timeout_s: float) -> MembersUrl:
    """Add the credentials of the settings file in `$TENURE_URL`, if it lists all the `typed` addresses.

    One connection uses the same credentials for every member. Options and variables take precedence over the file.

    Raises:
        Timeout: the members had to be asked whether they use TLS, and none answered.
    """
    addresses = addresses_of(typed)
    try:
        if (table := settings_in_variable()) is None or (members := members_in_settings(table)) is None:
            return typed
        if not all(is_listed(address, listed_addresses(table, "redis")) for address in addresses):
            return typed
    except TenureError:  # the command may not need the file
        return typed
    if members.uses_tls and not typed.uses_tls:
        # A member uses no TLS until it restarts with the certificate, and must not get the password unencrypted.
        if not requires_tls(addresses, timeout_s):
            return typed
        typed = dataclasses.replace(typed, uses_tls=True, ca_file=members.ca_file)
    has_password = redis_password_variable() or variable("redis_password_file")
    return typed if has_password else dataclasses.replace(typed, password=members.password)


def try_listed_credentials(typed: MembersUrl, timeout_s: float) -> MembersUrl:
    """Like `with_listed_credentials`, but if no member answers soon, warn and return `typed` unchanged."""
    try:
        return with_listed_credentials(typed, min(timeout_s, TRY_TIMEOUT_S))
    except Timeout:
        click.echo(
            "tenure: warning: no member answers, so it is unknown whether they use TLS; continuing without the "
            "credentials in TENURE_URL. To use TLS, pass --ca",
            err=True,
        )
        return typed


def requires_tls(addresses: list[str], timeout_s: float) -> bool:
    """Whether every member that answers refuses a connection without TLS. Sends no password.

    Raises:
        Timeout: no member answered.
    """
    deadline, attempt_s = time.monotonic() + timeout_s, FIRST_PING_TIMEOUT_S
    while True:
        failures = []
        for address in addresses:
            try:
                if TLS_REQUIRED not in ping(address, min(attempt_s, timeout_s / len(addresses))):
                    return False
            except OSError as error:
                failures.append(error)
        if len(failures) < len(addresses):
            return True
        if time.monotonic() + RETRY_DELAY_S >= deadline:
            raise Timeout(f"no member could be reached in time; the last attempt failed with: {failures[-1]}")
        time.sleep(RETRY_DELAY_S)
        if any(isinstance(failure, TimeoutError) for failure in failures):
            attempt_s *= 2


def ping(address: str, timeout_s: float) -> str:
    """Return a member's reply to a plaintext PING."""
    with socket.create_connection(split("redis", address), timeout_s) as connection:
        connection.sendall(b"PING\r\n")
        if not (reply := connection.recv(MAX_REPLY_BYTES)):
            raise ConnectionError("the member closed the connection")
        return reply.decode(errors="replace")
