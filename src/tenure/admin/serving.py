"""`serve`: gives a member that is embedded in a program the same admin endpoint as `tenure serve`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure.admin.embedded import start_endpoint
from tenure.config import refuse
from tenure.engine.native import NativeEngine

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure.admin.server import AdminServer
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
        InvalidArgument: the address is invalid, or other machines can reach it and credentials are missing.
        AddressUnavailable: it cannot be listened on.
    """
    engine: object = store.engine
    if not isinstance(engine, NativeEngine):
        raise refuse("store", 'its member may run in another process: pass admin="host:port" to `tenure.open` instead')
    return start_endpoint(
        engine, store.coordinator, address, token=token, certificate=certificate, insecure=insecure, admins=admins or {}
    )
