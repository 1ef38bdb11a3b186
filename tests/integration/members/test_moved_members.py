"""A member that moves to a voter's former address is not taken for that voter's replacement."""

from tests.harness.waiting import wait_until

from .hosts import members_of, new_address, wait_for_voters


def test_voters_that_swap_addresses_keep_their_places(hosts, cluster):
    """Containers can get each other's IP addresses when they restart."""
    leader = cluster.engines[1]
    cluster.stop(2)
    cluster.stop(3)
    cluster.addresses |= {2: cluster.addresses[3], 3: cluster.addresses[2]}
    cluster.start(3)
    wait_until(lambda: members_of(leader)[3] == members_of(leader)[2], "two voters have one address")
    hosts.check_members_work()
    assert not leader._replacer._step()
    cluster.start(2)
    wait_until(lambda: members_of(leader) == cluster.addresses)
    hosts.check_members_work()


def test_learner_that_moves_to_a_stopped_voters_address_does_not_replace_it(hosts, cluster):
    leader, members = cluster.engines[1], cluster.addresses | {4: new_address()}
    with hosts.start("learner", 4, members, bootstrap=(1, 2, 3)) as learner:
        leader.add_learner(4, members[4])
        wait_until(lambda: learner.applied_index == leader.applied_index)
        assert not leader._replacer._step()
    cluster.stop(3)
    learner = hosts.start("learner", 4, members | {3: members[4], 4: members[3]}, bootstrap=(1, 2, 3))
    wait_until(lambda: members_of(leader)[4] == members[3])
    learner.linearizable_read()
    assert not leader._replacer._step()
    assert leader.configuration().voters == (1, 2, 3)


def test_old_id_is_removed_if_an_operator_promotes_the_replacement(hosts, cluster, monkeypatch):
    leader = cluster.engines[1]
    cluster.stop(3)
    with monkeypatch.context() as patch:
        patch.setattr(leader._replacer, "_has_caught_up", lambda *_: False)
        new = hosts.start("new", 3, cluster.addresses)
        wait_until(lambda: leader.configuration().learners and new.applied_index == leader.applied_index)
        leader.promote(4)
    wait_for_voters(new, 1, 2, 4)
