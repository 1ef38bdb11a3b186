"""`serve`: the admin endpoint for a store that a program has opened."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._observation.store_report import StoreReport
from tenure.admin.embedded import start_endpoint
from tenure.admin.server import AdminServer
from tenure.config import refuse
from tenure.engine._network.addresses import resolve_listen_address, split
from tenure.engine.native import NativeEngine

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure.admin.tls import ServerCertificate
    from tenure.store import Store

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
    """Serve the admin page, /metrics and /health for any store.

    For a store whose member is in this process and not shared, it is the endpoint of `tenure serve`, with the commands
    of `tenure`. For any other, the page shows the service and a few facts about the way to the store.

    Close it before the store, or use it in a `with` statement.

    Args:
        store: what `tenure.open` or `tenure.connect` returned.
        address: "host:port" to listen on; port 0 takes a free one, see `AdminServer.port`.
        token: the bearer token that requests for a change must carry, and that unlocks keys and locks on the page.
        certificate: for HTTPS.
        insecure: listen on an address other than loopback although certificate or token are missing.
        admins: the admin addresses of the other members by id, so that the page can show their numbers too.

    Raises:
        InvalidArgument: the address is invalid, or other machines can reach it and credentials are missing.
        AddressUnavailable: it cannot be listened on.
    """
    engine: object = getattr(store, "engine", None)
    if not isinstance(engine, NativeEngine):
        if admins:
            raise refuse("admins", "only a member asks the others: pass `admin` to `tenure.open` on the members")
        store._backend.attach()
        host, port = resolve_listen_address("admin", address)
        name, _ = split("admin", address)
        report = StoreReport(store)
        return AdminServer(report, host, port, token=token, certificate=certificate, insecure=insecure, name=name)
    return start_endpoint(
        engine, store.coordinator, address, token=token, certificate=certificate, insecure=insecure, admins=admins or {}
    )
