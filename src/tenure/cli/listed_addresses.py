"""Finds the settings file whose credentials apply to addresses that the user has typed."""

from typing import Any
lazy from collections.abc import Callable, Iterable

from tenure._configuration.locations import SettingsFile, location_of
from tenure._configuration.setting_warnings import collect_warnings
from tenure._configuration.variables import variable
from tenure._installation import has_compiled_core
from tenure.errors import TenureError

__all__ = ["fix_for_settings", "is_listed", "listed_addresses", "settings_in_variable"]


def settings_in_variable() -> dict[str, Any] | None:
    """Return the contents of the settings file in `$TENURE_URL`, or None if that is not a readable settings file.

    The typed addresses may have nothing to do with the variable, so its mistakes are not reported here.
    """
    try:
        return load_settings_in_variable()
    except TenureError:
        return None


def load_settings_in_variable() -> dict[str, Any] | None:
    if not (variable("url") or "").lower().endswith(".toml") or not has_compiled_core():
        return None
    from tenure._configuration.members import settings_table

    with collect_warnings():
        return settings_table(file) if isinstance(file := location_of(None), SettingsFile) else None


def fix_for_settings(use: Callable[[dict[str, Any]], object]) -> str | None:
    """Return advice that names the mistake in the settings file in `$TENURE_URL`, or None if there is none.

    This explains why a typed address got no credentials. `use` reads from the file what the command needs.
    """
    try:
        if (table := load_settings_in_variable()) is not None:
            use(table)
    except TenureError as error:
        return f"fix the settings file in TENURE_URL, which was ignored: {error}"
    return None


def listed_addresses(table: dict[str, Any], kind: str) -> tuple[str, ...]:
    """Return the members' distinct "admin" or "redis" addresses, in the order of their ids.

    Raises:
        InvalidArgument: a member's table is invalid.
    """
    from tenure._configuration.settings_file import addresses, member_tables

    members = (addresses(id, member) for id, member in sorted(member_tables(table.get("members", {})).items()))
    return tuple(dict.fromkeys(address for member in members if (address := getattr(member, kind)) is not None))


def is_listed(address: str, listed: Iterable[str]) -> bool:
    """Whether `address` is one of `listed`. Names are not resolved, so an alias of a listed host does not count."""
    return address.strip().lower() in map(str.lower, listed)
