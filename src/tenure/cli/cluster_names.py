"""Checks that the member that answers a command belongs to the cluster that the user has named.

Two clusters can use the same ports at different times, and an address in a variable can outlive its purpose. A member
that does not report its cluster's name passes the check.
"""

import contextlib
from functools import partial
from typing import Any, NamedTuple
lazy import uuid
lazy from collections.abc import Callable, Sequence

from tenure._configuration.locations import location_of
from tenure._configuration.setting_warnings import collect_warnings
from tenure._configuration.variable_store import store_in_variable
from tenure._configuration.variables import client_password, variable
from tenure._remote.protocol import parse_hello_fields
from tenure.config import refuse
from tenure.engine._directory.cluster_name import called, cluster_uuid
from tenure.engine._directory.share import store_name
from tenure.engine._network.urls import MembersUrl, PostgresqlUrl
from tenure.errors import TenureError, Timeout, Unauthorized
lazy from tenure.store import Store

__all__ = ["Expected", "ask_cluster_name", "cluster_name_of", "expected_by_file", "expected_by_variable"]

DEFAULT_SENTINEL_NAME = b"mymaster"  # every cluster answers to it
LOOKUP_TIMEOUT_S = 3.0


class Expected(NamedTuple):
    """The cluster that a command must reach, where the user has named it, and what to do about another."""

    cluster: uuid.UUID
    source: str
    remedy: str

    def check(self, name: str | None, where: str) -> None:
        """Raise `InvalidArgument` if `name`, which `where` has reported, is that of another cluster."""
        if name and self.cluster not in (cluster_uuid(name), cluster_uuid(store_name(name) or name)):
            found = f"{where} belongs to the cluster {called(cluster_uuid(name))}"
            raise refuse("cluster", f"{found}, but {self.source} names {called(self.cluster)}: {self.remedy}")


def expected_by_file(cluster: uuid.UUID | None, path: object) -> Expected | None:
    """Return the expectation for a command that names a settings file."""
    remedy = "start that cluster, or correct the settings"
    return None if cluster is None else Expected(cluster, str(path), remedy)


def expected_by_variable(address_variable: str, option: str, addresses: Sequence[str]) -> Expected | None:
    """Return the expectation for addresses from a variable, which must be those of the store in `TENURE_URL`.

    Raises:
        InvalidArgument: that store has no members.
    """
    remedy = f"unset one of the two variables, or pass the address with {option}"
    try:
        with collect_warnings():
            location = location_of(None)
    except TenureError:  # the command does not need the variable
        return None
    if isinstance(location, PostgresqlUrl):
        raise refuse(address_variable, f"names a member, but the store in TENURE_URL has none: {remedy}")
    described = store_in_variable()
    cluster = described.cluster
    if isinstance(location, MembersUrl) and not described.addresses.issuperset(map(str.lower, addresses)):
        cluster = cluster_at(location)
    return None if cluster is None else Expected(cluster, "TENURE_URL", f"{address_variable} leads there; {remedy}")


def cluster_at(url: MembersUrl) -> uuid.UUID | None:
    """Ask the members at `url` for their cluster. Returns None if they are down, since a command may be the cure."""
    from tenure._remote.store import connect_to

    with contextlib.suppress(TenureError):
        tls = url.uses_tls and (url.ca_file or variable("ca") or True)
        with connect_to(url.addresses, url.password or client_password(), tls, LOOKUP_TIMEOUT_S) as store:
            if name := cluster_name_of(store, LOOKUP_TIMEOUT_S):
                return cluster_uuid(store_name(name) or name)
    return None


def cluster_name_of(store: Store, timeout_s: float) -> str | None:
    """Return the cluster's name as the members of a connected store report it. Any group that answers will do."""
    *others, last = store._groups.backends
    try:
        for backend in others:
            with contextlib.suppress(Timeout):
                return ask_cluster_name(partial(backend.query, timeout_s=min(timeout_s, LOOKUP_TIMEOUT_S)))
        return ask_cluster_name(partial(last.query, timeout_s=timeout_s))
    except Unauthorized as error:
        if str(error).startswith("NOPERM"):  # the user may still be allowed to run the command itself
            return None
        raise


def ask_cluster_name(ask: Callable[[list[bytes]], Any]) -> str | None:
    """Return the cluster's name as a member reports it to Redis clients. `ask` sends a command."""
    name = parse_hello_fields(ask([b"HELLO"])).get(b"cluster")
    if name is None:
        ask([b"DBSIZE"])  # waits for a leader, without which the next reply is empty
        listed = ask([b"SENTINEL", b"MASTERS"])
        names = (parse_hello_fields(master).get(b"name") for master in (listed if isinstance(listed, list) else ()))
        name = next((name for name in names if name != DEFAULT_SENTINEL_NAME), None)
    return name.decode(errors="replace") if isinstance(name, bytes) else None
