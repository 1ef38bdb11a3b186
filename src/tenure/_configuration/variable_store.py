"""Tells whether the `TENURE_` variables belong to another store than the one that a program or a command names.

The variables describe the store in `TENURE_URL`. If that is not set, they apply to any settings file or URL.
"""

import re
from typing import Any, NamedTuple
lazy import uuid
lazy from collections.abc import Mapping

from tenure._configuration.locations import Directory, SettingsFile, location_of
from tenure._configuration.setting_warnings import collect_warnings, report
from tenure._configuration.variables import client_password, variable
from tenure._installation import has_compiled_core
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.engine._network.urls import MembersUrl
from tenure.errors import TenureError


class Description(NamedTuple):
    """What is known about a store without connecting to it."""

    cluster: uuid.UUID | None = None
    addresses: frozenset[str] = frozenset()


def addresses_of(members: MembersUrl) -> list[str]:
    """Return the address of each member of each group."""
    return [address.strip() for address in re.split("[,+]", ",".join(members.addresses))]


def describe_url(members: MembersUrl) -> Description:
    """Describe the store at a URL of members."""
    return Description(None, frozenset(map(str.lower, addresses_of(members))))


def describe_settings(table: Mapping[str, Any]) -> Description:
    """Describe the store in a table of settings, which may be invalid."""
    members, name = table.get("members"), table.get("cluster")
    tables = [member for member in members.values() if isinstance(member, dict)] if isinstance(members, dict) else []
    listed = (str(member[kind]).lower() for member in tables for kind in ("peer", "redis", "admin") if kind in member)
    return Description(cluster_uuid(name) if name and isinstance(name, str) else None, frozenset(listed))


def store_in_variable() -> Description:
    """Describe the store in `TENURE_URL`. The description is empty if the variable is unset or unusable."""
    if variable("url") is None:
        return Description()
    try:
        with collect_warnings():  # the caller is about to use another location
            if isinstance(location := location_of(None), MembersUrl):
                return describe_url(location)
            if not isinstance(location, Directory | SettingsFile) or not has_compiled_core():
                return Description()
            from tenure._configuration.members import read_directory_owner, settings_table

            described = describe_settings(settings_table(location))
            if isinstance(location, Directory) and (owner := read_directory_owner(location.name)):
                return described._replace(cluster=owner[0])
            return described
    except TenureError:
        return Description()


def is_other_store(named: Description) -> bool:
    """Whether `TENURE_URL` shows that the variables' credentials are not meant for the `named` store."""
    own = store_in_variable()
    if own.cluster is not None and named.cluster is not None:
        return own.cluster != named.cluster
    return bool(own.addresses and named.addresses) and own.addresses.isdisjoint(named.addresses)


def client_password_for(members: MembersUrl) -> str | None:
    """Return the Redis password in the variables, unless it belongs to another store than `members`."""
    if not (variable("redis_password") or variable("redis_password_file")) or not is_other_store(describe_url(members)):
        return client_password()
    report("the Redis password in the variables is not sent, since it belongs to the other members in TENURE_URL")
    return None
