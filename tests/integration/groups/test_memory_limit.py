"""Groups whose members share a host divide its memory."""

from tenure._configuration.groups import build_layout
from tenure._configuration.member_table import MemberAddresses
from tenure.engine._notices.memory_limit import default_store_bytes


def test_default_limits_of_three_groups_fit_their_host_together(shop):
    for group, ids in enumerate(shop.groups):
        with shop.wire(shop.leader_of(group)) as wire:
            _, limit = wire.call("CONFIG", "GET", "maxmemory")
        assert int(limit) == default_store_bytes(is_alone=len(ids) == 1, stores_on_machine=3)


def test_only_groups_on_the_same_host_count():
    places = {1: ("a:7111", 0), 2: ("b:7111", 0), 3: ("A:7112", 1), 4: ("c:7112", 1), 5: ("a:7113", 2)}
    members = {
        id: MemberAddresses(peer, redis=peer.replace(":71", ":72"), group=group) for id, (peer, group) in places.items()
    }
    assert [build_layout(members, id, "shop", None).groups_on_host for id in places] == [3, 1, 3, 1, 3]
