"""`SWAPDB` changes every key of both databases, although their items keep their versions."""

import pytest

from .expiring_leader import Leader


@pytest.fixture
def leader():
    made = Leader()
    made("SET stock 100", database=1)
    made("SET stock 5")
    return made


@pytest.mark.parametrize("read", [{"keys": [b"stock"]}, {"ranges": [(b"s", b"t")]}], ids=["key", "range"])
@pytest.mark.parametrize(("swap", "commits"), [("0 1", False), ("1 0", False), ("0 0", True), ("1 2", True)])
def test_transaction_conflicts_with_swapdb(leader, read, swap, commits):
    then = leader.machine.hold()
    leader(f"SWAPDB {swap}")
    assert leader.commits(then, **read) == commits
    assert leader.commits(leader.machine.hold(), **read)


def test_swapdb_does_not_conflict_on_keys_absent_from_both_databases(leader):
    then = leader.machine.hold()
    leader("SWAPDB 0 1")
    assert leader.commits(then, keys=[b"absent"], ranges=[(b"a", b"b")])


def test_swapdb_conflict_is_detected_after_a_leader_change(leader):
    then, successor = leader.machine.hold(), Leader()
    leader("SWAPDB 0 1")
    for entry in leader.entries:
        successor.driver.apply(entry)
    assert not successor.commits(then, keys=[b"stock"])
