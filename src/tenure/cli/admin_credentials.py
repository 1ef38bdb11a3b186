"""Decides which token and certificate authority a command uses at each admin address.

Options and variables apply to every address. If the user names members, the settings file in `$TENURE_URL` fills in the
rest, but only for the addresses that it lists. A member that another member refers to, by a redirect or in its status,
gets the same credentials as the member that referred to it.

A member's own refusals are worded for any HTTP client, so this module also words them for the command line.
"""

import dataclasses
import ssl
from pathlib import Path
from typing import Any
lazy from collections.abc import Sequence

import click

from tenure._configuration.variables import variable
from tenure.admin import wire
from tenure.admin.client import AdminClient, Credentials, exchange
from tenure.admin.tls import client_tls
from tenure.cli.listed_addresses import is_listed, listed_addresses, settings_in_variable
from tenure.cli.named_settings import CommandSettings
from tenure.cli.tokens import token_to_send
from tenure.errors import CredentialsError, ProtocolError, TenureError, Timeout
lazy from tenure.admin.client import CredentialsAt

__all__ = ["CommandClient", "ListedMembers", "command_credentials", "listed_members", "tls_in_settings"]


class CommandClient(AdminClient):
    """A client whose credentials depend on the address."""

    def __init__(self, addresses: Sequence[str], credentials_at: CredentialsAt) -> None:
        super().__init__(addresses)
        self._credentials_at = credentials_at


@dataclasses.dataclass(frozen=True, slots=True)
class ListedMembers:
    """The admin addresses that a settings file lists, and the credentials for them.

    Attributes:
        without_tls: the credentials for a member that speaks plain HTTP, if only the file asks for HTTPS.
    """

    addresses: tuple[str, ...]
    credentials: Credentials
    without_tls: Credentials | None

    def choose(self, address: str, timeout_s: float, given: Credentials, inherited: Credentials | None) -> Credentials:
        """Return the file's credentials for a listed address, and otherwise the `inherited` or the `given` ones."""
        if not is_listed(address, self.addresses):
            return inherited or given
        # A member speaks plain HTTP until it restarts with the certificate, and must not get the token unencrypted.
        if self.without_tls is not None and answers_without_tls(address, timeout_s):
            return self.without_tls
        return self.credentials


def listed_members(typed: Sequence[str], token_file: Path | None, given: Credentials) -> ListedMembers | None:
    """Return the members in `$TENURE_URL`, or None unless it names a usable file that lists a `typed` address."""
    if (table := settings_in_variable()) is None:
        return None
    try:
        listed = listed_addresses(table, "admin")
        if not any(is_listed(address, listed) for address in typed):
            return None
        tls = given.tls or tls_in_settings(table)
    except CredentialsError as error:
        click.echo(f"tenure: warning: {error}; continuing without the credentials in TENURE_URL", err=True)
        return None
    except TenureError:  # the members are invalid, so the file lists none
        return None
    token = given.token
    if token is None and variable("admin_token_file") is None:  # an unusable file there has already been reported
        token = token_to_send(None, CommandSettings(table))
    without_tls = None if tls is given.tls else command_credentials(given.token, token_file, None)
    return ListedMembers(listed, command_credentials(token, token_file, tls), without_tls)


def answers_without_tls(address: str, timeout_s: float) -> bool:
    """Whether a member accepts plain HTTP. Sends no token, and raises `Timeout` if the member is silent."""
    try:
        _, answer = exchange(address, "GET", "/health", timeout=timeout_s)
    except Timeout:
        raise
    except OSError, ProtocolError:
        return False
    return wire.error_code(answer) != "https_needed"


def tls_in_settings(table: dict[str, Any]) -> ssl.SSLContext | None:
    """Return the TLS context that verifies the members of a settings file, or None if they use plain HTTP."""
    from tenure._configuration.settings_file import config_table

    config = config_table(table, None)
    if not isinstance(config, dict) or "certificate_file" not in config:
        return None
    authority = config.get("authority_file")
    return ssl.create_default_context() if authority is None else client_tls(Path(str(authority)))


def command_credentials(
    token: str | None, token_file: Path | None, tls: ssl.SSLContext | None, alternative: str = ""
) -> Credentials:
    """Return a command's credentials, with advice that fits the options that it was given.

    `token_file` is the value of `--token-file`. `alternative` ends the advice for a missing token or authority.
    """
    if token_file is not None:
        unauthorized = f"the admin token in {token_file} is incorrect: compare it with the member's `admin_token_file`"
    elif token is not None:
        unauthorized = "the admin token is incorrect: pass the member's token with --token-file"
    else:
        unauthorized = f"the admin token is missing: pass --token-file{alternative}"
    https_needed = f"this member requires https: pass --ca AUTHORITY{alternative}"
    return Credentials(token, tls, {"unauthorized": unauthorized, "https_needed": https_needed})
