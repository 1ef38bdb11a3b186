"""A host is asked who it is before a group lets it in.

One that has a group of its own, under the same name, would find itself named as a member of another, take its own group
for one that was begun anew beside that, and stop (docs/lease-safety.md, rule 9). So a host that is to be added is met
first: it is dialled like a member, and says in the handshake, or in its first frame, which group it belongs to. A host
that does not run yet, or says nothing in time, may be added: nobody is there to be hurt, and it will ask its way in
with an empty directory.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from tenure.engine.membership_status import Handshake, read_report
from tenure.errors import InvalidArgument, OtherGroup

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._host.python.host_core import HostCore

__all__ = ["meet"]

PATIENCE_NS = 5_000_000_000  # a host that is not reached says so, or nothing, before
TURNED_AWAY = "turned_away"  # a host that does that runs; its report says in a moment why


def meet(core: HostCore, id: int, address: str, pause: Callable[[int], None], deadline_ns: int) -> None:
    """Return if the host at `address` may become member `id`; `pause` is the engine's.

    Raises:
        OtherGroup: it has a group of its own.
        InvalidArgument: it belongs to another cluster, or is another member.
    """
    end_ns = time.monotonic_ns() + PATIENCE_NS
    if deadline_ns >= 0:
        end_ns = min(end_ns, deadline_ns)
    core.meet(id, address.encode(), end_ns)
    while time.monotonic_ns() < end_ns:
        data = core.standing(end_ns)
        other = None if not data else read_report(data).others.get(id)
        if other is not None and other.other_group:
            raise OtherGroup(
                f"the host at {address} has a group of its own under the same name, with its own data: nothing was "
                "changed. To let it in without that data, start it with an empty directory; to keep the data, give "
                "that group another name in its settings",
                id=id,
                address=address,
            )
        if other is not None and other.refused_there == Handshake.CLUSTER:
            raise InvalidArgument(
                f"address: the host at {address} belongs to another cluster; compare the names in the settings",
                field="address",
            )
        if other is not None and other.refused_there == Handshake.TARGET:
            raise InvalidArgument(
                f"address: at {address} another member answers than {id}; compare the ids in the settings",
                field="address",
            )
        if other is not None and (other.greeted or other.refused_there):
            return
        troubles = {peer: trouble for peer, _, _, _, _, trouble, _ in core.peers(end_ns) or ()}
        if troubles.get(id) not in (None, TURNED_AWAY):
            return
        pause(end_ns)
