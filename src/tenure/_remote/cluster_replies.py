"""Encodes the map of a store's groups, from which the Redis front end answers CLUSTER and MOVED. No I/O.

To clients of Redis Cluster, a group's leader is the master of its slots, and the other members are replicas.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure._api.groups import SLOTS, slots_of
from tenure._wire.varints import encode_varint

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = ["Address", "encoded_map"]

Address: TypeAlias = tuple[str, int]


def encoded_map(store: str, addresses: str, named: Sequence[Sequence[Address]], own: Address) -> bytes:
    """Return the map, as `_redis/connections/cluster.pxd` describes it.

    Args:
        store: the name of the whole store.
        addresses: those of all groups, as `tenure.connect` takes them.
        named: for each group, the members that clients may use, the master first.
        own: this member's address.
    """
    slots: list[Any] = []
    nodes: list[bytes] = []
    for group, members in enumerate(named):
        # redis-py rejects a map that lacks slots. So a group without a usable address gets one that nobody can dial.
        master, *replicas = members or [(own[0], 0)]
        owned, master_id = slots_of(group, len(named)), node_id(master, group)
        listed = [[one[0].encode(), one[1], node_id(one, group)] for one in (master, *replicas)]
        slots.append([owned[0], owned[-1], *listed])
        nodes.append(node_line(master, own, group, b"master -") + b" %d-%d\n" % (owned[0], owned[-1]))
        nodes += [node_line(one, own, group, b"slave " + master_id) + b"\n" for one in replicas]
    # The state is always ok: ioredis would otherwise refuse the keys of the groups that work, too.
    info = {"state": "ok", "slots_assigned": SLOTS, "slots_ok": SLOTS, "slots_pfail": 0, "slots_fail": 0}
    info |= {"known_nodes": len(nodes), "size": len(named), "current_epoch": len(named)}
    own_group = next(group for group, members in enumerate(named) if own in members)
    parts = [
        store.encode(),
        addresses.encode(),
        encoded_reply(slots),
        b"".join(nodes),
        "".join(f"cluster_{name}:{value}\r\n" for name, value in info.items()).encode(),
        node_id(own, own_group),
        *(text_of(members[0]) if members else b"" for members in named),
    ]
    return b"".join(encode_varint(len(part)) + part for part in parts)


def text_of(address: Address) -> bytes:
    """Redis writes an IPv6 address without brackets."""
    return b"%b:%d" % (address[0].encode(), address[1])


def node_id(address: Address, group: int) -> bytes:
    """All members compute the same 40 digits for a node."""
    return hashlib.blake2b(b"%d %b" % (group, text_of(address)), digest_size=20).hexdigest().encode()


def node_line(address: Address, own: Address, group: int, role: bytes) -> bytes:
    """A line of CLUSTER NODES, up to the slots. There is no cluster bus, so its port is 0."""
    flags = b"myself," + role if address == own else role
    return b"%b %b@0 %b 0 0 %d connected" % (node_id(address, group), text_of(address), flags, group + 1)


def encoded_reply(value: Any) -> bytes:
    if isinstance(value, list):
        return b"*%d\r\n%b" % (len(value), b"".join(map(encoded_reply, value)))
    return b":%d\r\n" % value if isinstance(value, int) else b"$%d\r\n%b\r\n" % (len(value), value)
