"""Reads what a store with several groups tells Redis Cluster clients about group 0."""

from tests.harness.wire import Error

KEY, QUEUE = "{b}count", "{b}queue"  # both in group 0


def listed(shop, asked):
    """The members of group 0 in CLUSTER SLOTS, the master first."""
    ids = {shop.port(id, "redis"): id for id in shop.members}
    with shop.wire(asked) as wire:
        return [ids.get(node[1]) for node in wire.call("CLUSTER", "SLOTS")[0][2:]]


def is_down(reply):
    return isinstance(reply, Error) and reply.startswith(b"CLUSTERDOWN")
