"""Takes the credentials for the members' Redis addresses from a settings file."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import socket
import time
from typing import Any

from tenure._configuration.variables import redis_password_variable, variable
from tenure.cli.listed_addresses import is_listed, listed_addresses, settings_in_variable
from tenure.engine._network.addresses import split
from tenure.engine._network.urls import MembersUrl
from tenure.errors import TenureError, Timeout

__all__ = ["addresses_of", "members_in_settings", "with_listed_credentials"]

TLS_REQUIRED = b"this port requires TLS"  # part of a member's reply to a plaintext client
MAX_REPLY_BYTES = 1024
RETRY_DELAY_S = 0.1


def addresses_of(members: MembersUrl) -> list[str]:
    """Return the address of each member of each group."""
    return [address.strip() for address in re.split("[,+]", ",".join(members.addresses))]


def members_in_settings(table: dict[str, Any]) -> MembersUrl | None:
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
    return MembersUrl(listed, redis_password(table, {}), uses_tls, files.get("authority_file") if uses_tls else None)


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


def requires_tls(addresses: list[str], timeout_s: float) -> bool:
    """Whether every member that answers refuses a connection without TLS. Sends no password."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        if replies := [reply for address in addresses if (reply := ping(address, timeout_s / len(addresses)))]:
            return all(TLS_REQUIRED in reply for reply in replies)
        time.sleep(RETRY_DELAY_S)
    raise Timeout(f"no member answered within {timeout_s:g} s")


def ping(address: str, timeout_s: float) -> bytes:
    """Return a member's reply to a plaintext PING, which is empty if the member cannot be reached."""
    with contextlib.suppress(OSError), socket.create_connection(split("redis", address), timeout_s) as connection:
        connection.sendall(b"PING\r\n")
        return connection.recv(MAX_REPLY_BYTES)
    return b""
