"""`serve`: the admin endpoint of a member that lives in somebody's program, as `tenure serve` has it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure.admin.control import MemberControl
from tenure.admin.invitation import invitation_of
from tenure.admin.report import MemberReport
from tenure.admin.server import AdminServer
from tenure.engine.addresses import listening

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure.admin.tls import ServerCertificate
    from tenure.coordinator.store import Store

__all__ = ["serve"]


def serve(
    store: Store,
    address: str = "127.0.0.1:0",
    *,
    token: str | None = None,
    certificate: ServerCertificate | None = None,
    insecure: bool = False,
    admins: Mapping[int, str] | None = None,
) -> AdminServer:
    """Serve the admin page, /metrics, /health and the commands of `tenure` for the member of `store`.

    Close it before the store, or use it in a `with` statement.

    Args:
        store: what `tenure.open` returned.
        address: "host:port" to listen on; port 0 takes a free one, see `AdminServer.port`.
        token: the bearer token that requests for a change must carry, and that unlocks keys and locks on the page.
        certificate: for HTTPS.
        insecure: listen on an address other than loopback although certificate or token are missing.
        admins: the admin addresses of the other members by id, so that the page can show their numbers too.

    Raises:
        InvalidArgument: the address makes no sense, or strangers would reach what is not protected from them.
        AddressUnavailable: it cannot be listened on.
    """
    engine = store.engine

    def extras() -> dict[str, Any]:
        return {"keys": len(store), "redis": dict(engine.redis_counters)}

    report = MemberReport(store.coordinator, facts={"redis_address": engine.redis_address}, extras=extras)
    host, port = listening("admin", address)
    control = MemberControl(
        engine, admins=admins, cluster=lambda: invitation_of(engine.cluster, engine.directory, engine.config)
    )
    return AdminServer(report, host, port, control=control, token=token, certificate=certificate, insecure=insecure)
