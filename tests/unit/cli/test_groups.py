"""Tests for the settings, URLs and slots of a store whose groups run in separate processes."""

import uuid

import pytest

from tenure._api.groups import SLOTS, slots_of
from tenure._configuration.settings_file import member_flag, parse_settings
from tenure.engine._directory.share import MAX_GROUPS
from tenure.engine._network.urls import parse_url, without_password
from tenure.errors import InvalidArgument

UUID = str(uuid.UUID(int=7))


def table(*groups, **changes):
    """Build settings with one member per argument. `changes` apply to the last member; None removes a key."""
    members = {
        str(id): {"group": group, "peer": f"host-{id}:7101", "redis": f"host-{id}:7121", "directory": f"data-{id}"}
        for id, group in enumerate(groups, 1)
    }
    last = members[str(len(groups))] | changes
    members[str(len(groups))] = {name: value for name, value in last.items() if value is not None}
    return {"cluster": "shop", "members": members}


def test_cluster_name_and_members_are_scoped_to_the_group():
    settings = parse_settings(table(1, 0, 1, 2), member_id=3)
    assert (settings.cluster, list(settings.members)) == ("shop/1-of-3", [1, 3])
    assert member_flag("4=a:1,redis=a:2,group=2")[1]["group"] == 2


@pytest.mark.parametrize(
    ("in_file", "in_flag", "cluster", "store"),
    [(UUID, None, f"{UUID}/0-of-2", UUID), ("shop", "copy", "copy/0-of-2", "copy"), ("shop", UUID, UUID, "shop")],
)
def test_cluster_name_gets_a_group_suffix_unless_the_flag_is_a_uuid(in_file, in_flag, cluster, store):
    settings = parse_settings(table(0, 1) | {"cluster": in_file}, member_id=1, cluster=in_flag)
    assert (settings.cluster, settings.layout.store) == (cluster, store)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        (table(0, 1, group=None), "every member needs `group` and `redis`"),
        (table(0, 1, redis=None), "every member needs `group` and `redis`"),
        (table(0, True), "not a number"),
        (table(0, "1"), "not a number"),
        (table(0, 0), "2 to 16 groups"),
        (table(1, 2), "numbered from 0"),
        (table(0, 2), "numbered from 0"),
        (table(*range(17)), "2 to 16 groups"),
        (table(0, 1, dynamodb="host-2:7141"), "each group needs a member with a `dynamodb` address"),
        (table(0, 1, redis="host-2:0"), "cannot be 0"),
        (table(0, 1, redis="0.0.0.0:7121"), "is a wildcard address"),
        (table(0, 1, redis="host-1:7121"), "member 1 has the same address"),
    ],
)
def test_invalid_settings_in_any_group_are_rejected(settings, reason):
    with pytest.raises(InvalidArgument, match=reason):
        parse_settings(settings, member_id=1)


@pytest.mark.parametrize("count", range(2, MAX_GROUPS + 1))
def test_group_slot_ranges_match_key_routing(count):
    owners = [group for group in range(count) for _ in slots_of(group, count)]
    assert owners == [slot * count // SLOTS for slot in range(SLOTS)]


def test_plus_sign_separates_groups_only_in_url_host():
    url = "tenure://:a+b@one,two:2+[::1]:3+four?timeout_s=1"
    parsed = parse_url(url)
    assert (",".join(parsed.addresses), parsed.password) == ("one:6379,two:2+[::1]:3+four:6379", "a+b")
    assert without_password(url) == url.replace("a+b", "***")
    assert without_password("postgresql://app:1+secret:2/shop") == "postgresql://***"
    for wrong in ("tenure://one:1+", "tenure://one:1++two:2", "postgresql://one:1+two:2/shop"):
        with pytest.raises(InvalidArgument):
            parse_url(wrong)
