"""Encodes the cluster topology that the Redis front end uses for CLUSTER replies and MOVED redirects. No I/O.

Redis Cluster clients see each group's leader as the master of its slots, and the other members as replicas.
"""

import hashlib
import re
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlencode
lazy from collections.abc import Mapping, Sequence

from tenure._api.groups import SLOTS, slots_of
from tenure._remote.identities import encode_replaced
from tenure._wire.varints import encode_varint
lazy from tenure.engine._directory.replaced_file import Replaced

type Address = tuple[str, int]

ROSTER_LINE = re.compile(r"^tenure_group_[0-9]+:(\S*)", re.MULTILINE)


class Roster(NamedTuple):
    """What a client's admin page shows of one group. CLUSTER INFO has a line for each.

    Attributes:
        leader: the id of the member that leads the group, or None.
        pages: the URLs of the members' admin pages, by id.
    """

    leader: int | None
    pages: Mapping[int, str | None]

    def encode(self) -> str:
        """Return the line's value. It is percent-encoded, because redis-py fails if it contains a colon."""
        return urlencode({"leader": self.leader or 0, **{str(id): page for id, page in self.pages.items()}}, safe="/")


def parse_rosters(info: bytes) -> list[Roster]:
    """Return the rosters in a reply to CLUSTER INFO."""
    lines = [dict(parse_qsl(line)) for line in ROSTER_LINE.findall(info.decode())]
    return [
        Roster(
            int(fields.pop("leader")) or None,
            {int(id): page for id, page in fields.items() if page.startswith(("http://", "https://"))},
        )
        for fields in lines
    ]


class Listing(NamedTuple):
    """One group in the map.

    Attributes:
        members: the members that clients may use, master first.
        master_leads: whether the master was observed to be the leader.
        is_silent: whether all of the members are unresponsive.
        has_failed: whether the group's keys are unavailable.
        roster: the group's leader and admin pages.
    """

    members: Sequence[Address]
    master_leads: bool
    is_silent: bool
    has_failed: bool
    roster: Roster


class Viewer(NamedTuple):
    """The member that serves the map to its clients.

    Attributes:
        address: the address that clients connect to.
        group: the member's group number.
        has_tls: whether clients need TLS.
        replaced: the member's record of Raft clusters that have been superseded by newer ones.
        refusal: the error to send clients if the member's own cluster may have been replaced. Otherwise empty.
    """

    address: Address
    group: int
    has_tls: bool
    replaced: Replaced
    refusal: str


def encode_map(store: str, addresses: str, listings: Sequence[Listing], viewer: Viewer) -> bytes:
    """Encode the map in the format described in `_redis/connections/routing/cluster.pxd`.

    Args:
        store: the name of the whole store.
        addresses: the addresses of all groups, in the format of `tenure.connect`.
        listings: one listing per group.
        viewer: this member.
    """
    own, failed = viewer.address, 0
    slots: list[Any] = []
    shards: list[Any] = []
    nodes: list[bytes] = []
    for group, listing in enumerate(listings):
        # redis-py rejects a map with missing slots, so a group without a usable address gets a dummy one.
        master, *replicas = members = listing.members or [(own[0], 0)]
        owned, master_id = slots_of(group, len(listings)), node_id(master, group)
        failed += len(owned) * listing.has_failed
        slots.append(
            [owned[0], owned[-1], *([member[0].encode(), member[1], node_id(member, group)] for member in members)]
        )
        described = [shard_node(member, group, listing, viewer, is_master=member == master) for member in members]
        shards.append({b"slots": [owned[0], owned[-1]], b"nodes": described})
        nodes.append(node_line(master, own, group, b"master -") + b" %d-%d\n" % (owned[0], owned[-1]))
        if group == viewer.group and own not in members:  # clients expect a line with `myself`
            replicas.append(own)
        nodes += [node_line(member, own, group, b"slave " + master_id) + b"\n" for member in replicas]
    # Always report "ok". Otherwise ioredis would also reject keys in the healthy groups.
    info = {"state": "ok", "slots_assigned": SLOTS, "slots_ok": SLOTS - failed, "slots_pfail": 0, "slots_fail": failed}
    info |= {"known_nodes": len(nodes), "size": len(listings), "current_epoch": len(listings)}
    lines = [f"cluster_{name}:{value}\r\n" for name, value in info.items()]
    lines += [f"tenure_group_{group}:{listing.roster.encode()}\r\n" for group, listing in enumerate(listings)]
    ours = listings[viewer.group]
    parts = [
        store.encode(),
        addresses.encode(),
        encode_map_reply(slots, 2),
        b"".join(nodes),
        "".join(lines).encode(),
        node_id(own, viewer.group),
        encode_map_reply(shards, 2),
        encode_map_reply(shards, 3),
        encode_replaced(viewer.replaced),
        viewer.refusal.encode(),
        format_node_address(ours.members[0]) if ours.master_leads and ours.members[0] != own else b"",
        *(format_node_address(entry.members[0]) if entry.members else b"" for entry in listings),
    ]
    return b"".join(encode_varint(len(part)) + part for part in parts)


def format_node_address(address: Address) -> bytes:
    """Format an address as Redis does, without brackets around IPv6 hosts."""
    return b"%b:%d" % (address[0].encode(), address[1])


def node_id(address: Address, group: int) -> bytes:
    """Return a node's id as 40 hex digits. Every member computes the same id for a given node."""
    return hashlib.blake2b(b"%d %b" % (group, format_node_address(address)), digest_size=20).hexdigest().encode()


def node_line(address: Address, own: Address, group: int, role: bytes) -> bytes:
    """Return a CLUSTER NODES line without its slots. The cluster bus port is 0, since there is no bus."""
    flags = b"myself," + role if address == own else role
    return b"%b %b@0 %b 0 0 %d connected" % (node_id(address, group), format_node_address(address), flags, group + 1)


def shard_node(address: Address, group: int, listing: Listing, viewer: Viewer, *, is_master: bool) -> dict[bytes, Any]:
    """Return a node's CLUSTER SHARDS entry. With TLS, both port fields are set, since clients read either."""
    host, port = address[0].encode(), address[1]
    return {
        b"id": node_id(address, group),
        b"port": port,
        **({b"tls-port": port} if viewer.has_tls else {}),
        b"ip": host,
        b"endpoint": host,
        b"role": b"master" if is_master else b"replica",
        b"replication-offset": 0,  # replicas never return stale values, so all are equally good
        b"health": b"fail" if listing.is_silent else b"online",
    }


def encode_map_reply(value: Any, protocol: int) -> bytes:
    if isinstance(value, dict):
        head = b"%%%d\r\n" % len(value) if protocol == 3 else b"*%d\r\n" % (2 * len(value))
        return head + b"".join(encode_map_reply(element, protocol) for pair in value.items() for element in pair)
    if isinstance(value, list):
        return b"*%d\r\n%b" % (len(value), b"".join(encode_map_reply(element, protocol) for element in value))
    return b":%d\r\n" % value if isinstance(value, int) else b"$%d\r\n%b\r\n" % (len(value), value)
