"""Refuses a second `name` for a location that holds only one store.

A program may pass one name to any kind of store, so that it runs unchanged with and without PostgreSQL.
"""

import os

from tenure._configuration.locations import Directory, SettingsFile
from tenure.config import refuse
from tenure.engine._network.urls import MembersUrl, PostgresqlUrl
lazy from tenure._configuration.locations import Location

names: dict[object, str] = {}  # the first name that this process has passed for each location


def claim_name(location: Location, name: str | None) -> None:
    """Raise `InvalidArgument` if `name` would open a store that this process has opened under another name."""
    if name is None or (key := sole_store_at(location)) is None:
        return
    if (first := names.setdefault(key, name)) != name:
        raise refuse(
            "name",
            f"{name!r} would open the same store as {first!r}, since this location holds only one: give each store "
            "a location of its own, or use a PostgreSQL URL without a name",
        )


def sole_store_at(location: Location) -> object:
    """Return a key for the store at `location`, or None if each name opens another store there."""
    if isinstance(location, Directory | SettingsFile):
        return os.path.realpath(location.name if isinstance(location, Directory) else location.path)
    if isinstance(location, MembersUrl):
        return frozenset(location.addresses)
    return (location.database, location.name) if isinstance(location, PostgresqlUrl) and location.name else None
