"""`serve`: the admin endpoint for a store or a coordinator that a program has opened."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from tenure._observation.store_report import StoreReport
from tenure.admin.embedded import coordinators_of, start_endpoint
from tenure.admin.server import AdminServer
from tenure.config import refuse
from tenure.engine._network.addresses import resolve_listen_address, split

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure._api.keyvalue import KeyValue
    from tenure.admin.tls import ServerCertificate
    from tenure.coordinator.coordinator import Coordinator
    from tenure.coordinator.sharded import ShardedCoordinator
    from tenure.store import Store

__all__ = ["serve"]


def serve(
    store: KeyValue | Coordinator | ShardedCoordinator,
    address: str = "127.0.0.1:0",
    *,
    token: str | None = None,
    certificate: ServerCertificate | None = None,
    insecure: bool = False,
    admins: Mapping[int, str] | None = None,
) -> AdminServer:
    """Serve the admin page, /metrics and /health for any store or coordinator.

    If the store's member is in this process and not shared, the endpoint is that of `tenure serve`: it accepts the
    commands of `tenure`, and covers all groups of that host. For any other store, the page shows the service and a few
    facts about the connection to the store.

    Close the endpoint before the store, or use it in a `with` statement.

    Args:
        store: what `tenure.open` or `tenure.connect` returned; or a `Coordinator` over any state machine, a
            `ShardedCoordinator` over the groups of one engine, or the `kv` of either.
        address: "host:port" to listen on; port 0 takes a free one, see `AdminServer.port`.
        token: the bearer token that requests for a change must carry, and that unlocks keys and locks on the page.
        certificate: for HTTPS.
        insecure: listen on an address other than loopback although certificate or token are missing.
        admins: the admin addresses of the other members by id, so that the page can show their numbers too.

    Raises:
        InvalidArgument: `store` is none of these, the address is invalid, or other machines can reach it and
            credentials are missing.
        AddressUnavailable: the address cannot be listened on.
    """
    if not (coordinators := coordinators_of(store)):
        store = cast("Store", store)
        if admins:
            raise refuse("admins", "only a member asks the others: pass `admin` to `tenure.open` on the members")
        store._backend.attach()
        host, port = resolve_listen_address("admin", address)
        name, _ = split("admin", address)
        report = StoreReport(store)
        return AdminServer(report, host, port, token=token, certificate=certificate, insecure=insecure, name=name)
    return start_endpoint(
        coordinators[0], address, token=token, certificate=certificate, insecure=insecure, admins=admins or {}
    )
