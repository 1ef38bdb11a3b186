"""Members that run different versions of a class."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

from tenure.engine import State
from tenure.errors import CommandUnavailable, Timeout
from tenure.replicated import Replicated, _announcements
from tenure.testing import Cluster

from .stock import Shop, Stock, left


def state(stock):
    return {name: dict(value) for name, value in vars(stock).items()}


def upgrade(cluster, id, cls=Shop):
    cluster.stop(id)
    cluster.start(id, state_machine=cls())
    cluster.replicas[id].read(left)
    return cluster.replicas[id]


def is_accepted(member):
    return member.call(Shop.reprice, "hat", 25) is None


@pytest.fixture
def group(three):
    for member in three.replicas.values():
        member.read(left)
    return three


def test_a_new_command_is_refused_until_all_members_have_it(group, call):
    new = upgrade(group, 2)
    group.leading_engine().transfer_leadership(2)
    for arguments, named in (((Shop.reprice, "hat", 25), {}), ((Shop.add, "hat"), {"note": "new"})):
        with pytest.raises(CommandUnavailable, match="is missing on members 1 and 3") as caught:
            call(new, *arguments, **named)
        assert caught.value.members == (1, 3)
    assert call(new, Shop.add, "hat") == 3
    upgrade(group, 1)
    group.stop(3)
    with pytest.raises(CommandUnavailable, match="member 3"):  # the command would stop it on restart
        call(new, Shop.reprice, "hat", 25)
    group.start(3, state_machine=Shop())
    group.replicas[3].read(left)
    call(new, Shop.reprice, "hat", 25)
    assert [one.read(state) for one in group.replicas.values()] == [{"left": {"hat": 3}, "prices": {"hat": 25}}] * 3
    assert State.FAILED not in [engine.state for engine in group.engines.values()]


def test_new_command_is_not_accepted_during_a_rollback(group, monkeypatch):
    new = upgrade(group, 2)
    group.leading_engine().transfer_leadership(2)
    machine, restored, go_on = new.engine.state_machine, threading.Event(), threading.Event()
    restore = machine.restore
    monkeypatch.setattr(machine, "restore", lambda pieces: (restore(pieces), restored.set(), go_on.wait(HANG_S)))
    with ThreadPoolExecutor(1) as pool:
        pool.submit(new.call, Shop.spoil)
        assert restored.wait(HANG_S)
        try:
            with pytest.raises(Timeout):
                is_accepted(new.with_timeout(0.1))
        finally:
            go_on.set()


def test_removing_the_last_old_member_enables_a_new_command(group):
    new = upgrade(group, 2)
    upgrade(group, 1)
    with pytest.raises(CommandUnavailable):
        is_accepted(new)
    group.leading_engine().remove(3)
    assert is_accepted(new)


def test_downgrading_a_member_disables_a_new_command(group):
    new, *_ = [upgrade(group, id) for id in (1, 2, 3)]
    assert is_accepted(new)
    for engine in group.engines.values():
        engine.linearizable_read()
        engine.take_snapshot()
    upgrade(group, 3, Stock)
    new.read(left)
    with pytest.raises(CommandUnavailable, match="member 3"):
        is_accepted(new)


def test_members_bootstrapped_with_different_versions_agree_on_initial_state(monkeypatch):
    monkeypatch.setattr(_announcements, "PEERS_WAIT_S", 3600.0)
    versions = [Shop(), Stock(), Stock()]
    with Cluster(3, machine=versions.pop, config=STABLE) as cluster:
        (new,) = [one for one in cluster.replicas.values() if "Shop" in repr(one)]
        with pytest.raises(CommandUnavailable):
            is_accepted(new)
        held = [one.read(state) for one in cluster.replicas.values()]
        assert len({one["left"]["hat"] for one in held}) == 1


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_renamed_class_keeps_state_and_initializes_new_attributes(tmp_path, has_snapshot):
    with Replicated(Stock, tmp_path, config=STABLE) as stock:
        stock.call(Stock.take, "hat", 1)
        if has_snapshot:
            stock.engine.take_snapshot()
    for _ in range(2):
        with Replicated(Shop, tmp_path, config=STABLE) as shop:
            assert shop.read(state) == {"left": {"hat": 1}, "prices": {"hat": 30}}


def test_testing_cluster_can_restart_a_member_with_a_new_class():
    with Cluster(1, machine=Stock, config=STABLE) as cluster:
        cluster.replicas[1].call(Stock.add, "hat")
        cluster.stop(1)
        assert cluster.replicas == {}
        cluster.start(1, machine=Shop)
        assert is_accepted(cluster.replicas[1])
