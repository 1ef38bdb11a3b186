"""Assembles the admin endpoint of a member that is embedded in a program."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

from tenure.admin.contents import store_of
from tenure.admin.control import MemberControl
from tenure.admin.invitation import invitation_of
from tenure.admin.report import MemberReport
from tenure.admin.server import AdminServer
from tenure.admin.tls import certificate_of
from tenure.config import refuse
from tenure.engine._network.addresses import format_address, parse_dial_address, resolve_listen_address, split
from tenure.errors import TenureError

if TYPE_CHECKING:
    from tenure._store.machine import KeyValueMachine
    from tenure.admin.tls import ServerCertificate
    from tenure.coordinator.coordinator import Coordinator
    from tenure.engine._arguments import MemberArguments
    from tenure.engine.native import NativeEngine

__all__ = ["report_of", "start_admin", "start_endpoint"]


def report_of(engine: NativeEngine, coordinator: Coordinator, control: MemberControl | None = None) -> MemberReport:
    """Return the report of a member with a key-value store. With `control`, it has the addresses of all members."""
    machine = engine.state_machine

    def extras() -> dict[str, Any]:
        found = {"keys": cast("KeyValueMachine", machine).count(), "redis": dict(engine.redis_counters)}
        if control is not None:
            with contextlib.suppress(TenureError):  # closed during the request
                found["members"] = control.addresses()
        return found

    return MemberReport(coordinator, facts={"redis_address": engine.redis_address}, extras=extras)


def start_endpoint(
    engine: NativeEngine,
    coordinator: Coordinator,
    address: str,
    *,
    token: str | None,
    certificate: ServerCertificate | None,
    insecure: bool,
    admins: Mapping[int, str],
    places: Mapping[str, str] | None = None,
) -> AdminServer:
    """See `serve` for the arguments, and `MemberControl` for `places`."""
    store_of(coordinator)
    host, port = resolve_listen_address("admin", address)
    control = MemberControl(
        engine,
        admins={id: format_address(*parse_dial_address("admin", one)) for id, one in admins.items()},
        places=places,
        cluster=lambda: invitation_of(engine.cluster, engine.directory, engine.config),
    )
    report = report_of(engine, coordinator, control)
    name, _ = split("admin", address)
    return AdminServer(
        report, host, port, control=control, token=token, certificate=certificate, insecure=insecure, name=name
    )


def start_admin(engine: NativeEngine, coordinator: Coordinator, given: MemberArguments) -> AdminServer:
    """Start the endpoint that the arguments of `tenure.open` ask for."""
    admins = given.admin if isinstance(given.admin, Mapping) else {}
    address = admins.get(given.member_id or 1, given.admin)
    if not isinstance(address, str):
        raise refuse("admin", 'must be "host:port", or such addresses by member id, including this member')
    return start_endpoint(
        engine,
        coordinator,
        given.admin_listen or address,
        token=given.admin_token,
        certificate=certificate_of(engine.config),
        insecure=engine.config.insecure,
        admins=admins,
        places={peer: admins[id] for id, peer in (given.members or {}).items() if id in admins},
    )
