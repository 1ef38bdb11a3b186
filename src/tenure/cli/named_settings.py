"""Decides which members a command addresses if `$TENURE_MEMBERS` disagrees with the settings file that it names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tenure._configuration.locations import is_alias_of_env_path
from tenure._configuration.setting_warnings import collect_warnings
from tenure._configuration.variables import variable
from tenure.config import refuse

if TYPE_CHECKING:
    from tenure._configuration.locations import SettingsFile

__all__ = ["command_settings"]


def command_settings(file: SettingsFile, *, must_be_certain: bool = False) -> dict[str, Any]:
    """Load a settings file, and apply the variables unless `$TENURE_MEMBERS` lists another cluster than the file.

    Raises:
        InvalidArgument: the file is invalid, or `must_be_certain` is set and it is unclear which cluster is meant.
    """
    from tenure._configuration.members import settings_table
    from tenure._configuration.settings_file import load

    table = settings_table(file)
    if variable("members") is None or is_in_variable(file):
        return table
    with collect_warnings():  # they have just been reported
        own = load(file.path).get("members")
    if not (listed := addresses_in(own)) or listed & addresses_in(table["members"]):
        return table
    conflict = f"{file.path} and TENURE_MEMBERS list different members"
    if variable("url") is not None:
        warn(f"{conflict}; using those in the file, since TENURE_URL names another store")
        return table | {"members": own}
    remedy = "unset TENURE_MEMBERS to use those in the file, or set TENURE_URL to the file to override them"
    if must_be_certain:
        raise refuse("TENURE_MEMBERS", f"{file.path} lists other members: {remedy}")
    warn(f"{conflict}; using TENURE_MEMBERS: {remedy}")
    return table


def is_in_variable(file: SettingsFile) -> bool:
    return str(file.path) == variable("url") or is_alias_of_env_path(file.path, ".")


def addresses_in(members: object) -> set[str]:
    """Return the addresses in a `members` table, which may be invalid: overridden members are never validated."""
    tables = [member for member in members.values() if isinstance(member, dict)] if isinstance(members, dict) else []
    return {str(member[kind]).lower() for member in tables for kind in ("peer", "redis", "admin") if kind in member}


def warn(text: str) -> None:
    click.echo(f"tenure: warning: {text}", err=True)
