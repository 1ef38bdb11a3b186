"""Checks a host's identity before it is added to a group.

The host might already be running a separate group with the same name. Adding such a host would make it conclude that
its own group was founded by mistake, and shut down (docs/internals/lease-safety.md, rule 9). To prevent this, the
leader first connects to the host, which identifies its group in the handshake or in its first frame. A host that is
down or does not respond in time can still be added, on the assumption that it will start with an empty directory.
"""

lazy from collections.abc import Callable

from tenure._process.clock import monotonic_ns
from tenure.engine._membership.status import Handshake, read_report
from tenure.errors import InvalidArgument, OtherGroup
lazy from tenure._host.python.host_core import HostCore

TIMEOUT_NS = 5_000_000_000  # long enough to detect that a host is unreachable
HANDSHAKE_REJECTED = "turned_away"  # the host rejected the handshake; keep polling to find out why


def meet(core: HostCore, id: int, address: str, pause: Callable[[int], None], deadline_ns: int) -> None:
    """Check that the host at `address` may become member `id`, calling `pause` between polls.

    Raises:
        OtherGroup: the host already has its own group.
        InvalidArgument: the host has a different cluster, member id or group count.
    """
    end_ns = monotonic_ns() + TIMEOUT_NS
    if deadline_ns >= 0:
        end_ns = min(end_ns, deadline_ns)
    core.meet(id, address.encode(), end_ns)
    while monotonic_ns() < end_ns:
        data = core.membership_report(end_ns)
        other = None if not data else read_report(data).others.get(id)
        if other is not None and other.groups:
            raise InvalidArgument(
                f"address: the host at {address} has groups={other.groups}, but this cluster has "
                f"groups={1 + len(core.further)}; start it with the cluster's group count, an empty directory, and "
                "all members in its settings or --join",
                field="address",
            )
        if other is not None and other.other_group:
            raise OtherGroup(
                f"the host at {address} has a group of its own under the same name, with its own data: nothing was "
                "changed. To add the host without that data, start it with an empty directory, and either list all "
                "members in its settings or pass --join. To keep the data, give that group another name in its "
                "settings",
                id=id,
                address=address,
            )
        if other is not None and other.refused_there == Handshake.CLUSTER:
            raise InvalidArgument(
                f"address: the host at {address} belongs to another cluster; compare the cluster names in the settings",
                field="address",
            )
        if other is not None and other.refused_there == Handshake.TARGET:
            raise InvalidArgument(
                f"address: the host at {address} has a different member id (expected {id}); check the address, and "
                "compare the ids in the settings",
                field="address",
            )
        if other is not None and (other.greeted or other.refused_there):
            return
        errors = {peer: error for peer, _, _, _, _, error, _ in core.peers(end_ns) or ()}
        if errors.get(id) not in (None, HANDSHAKE_REJECTED):
            return
        pause(end_ns)
