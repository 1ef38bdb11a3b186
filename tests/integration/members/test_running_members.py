"""An empty process that was given a member's id by mistake does not displace that member, or let a copy of it in."""

import dataclasses
import secrets
import shutil
import time

import pytest
from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until

import tenure

from .hosts import RESERVED, members_of, new_address, notices, wait_for_notice, wait_for_voters

LIVENESS_S = 3  # after this much silence, the peers let another process take an id
# For tests whose stray first appears while the member is down, and so would replace it after five seconds.
NO_REPLACEMENTS = dataclasses.replace(SHORT_PROMISES, replace_lost_members=False)


def start_counter_of(engine):
    """Return what a host announces as its own start counter."""
    return next(start for id, _, start, _ in engine._core.members(-1)["roster"] if id == engine.member_id)


def test_staging_hosts_with_higher_start_counters_do_not_take_over_production(make_hosts, tmp_path):
    """Staging has production's name and secret, and its settings still list production's leader."""
    secret_file = tmp_path / "cluster.secret"
    secret_file.touch(0o600)
    secret_file.write_text(secrets.token_hex(32))
    hosts = make_hosts(config=dataclasses.replace(SHORT_PROMISES, secret_file=secret_file))
    staging = {1: hosts.cluster.addresses[1], 2: new_address(), 3: new_address()}
    strays = [hosts.start(f"staging-{id}", id, staging, earlier_starts=2) for id in (2, 3)]
    for stray in strays:
        wait_for_notice(stray, "copied", "another process is already running")
    hosts.check_members_unchanged()
    assert [stray.applied_index for stray in strays] == [0, 0]


def test_member_of_another_group_with_the_same_id_harms_neither_group(hosts, cluster):
    """Production's refusal says what its own member 3 has acknowledged, which is more than staging's log holds."""
    for _ in range(5):
        hosts.check_members_work()
    with LocalCluster(3, config=SHORT_PROMISES) as staging:
        staging.converge()
        staging.stop_all()
        stray = staging.start(3, members=staging.addresses | {1: cluster.addresses[1]})
        wait_for_notice(stray, "copied")
        assert not notices(stray, "behind_word")
        hosts.check_members_unchanged()


def test_several_restarted_strays_do_not_displace_a_running_member(hosts, cluster):
    strays = [hosts.start(f"stray-{starts}", 3, earlier_starts=starts) for starts in (2, 3, 4)]
    for stray in strays:
        wait_for_notice(stray, "copied", "another process is already running")
    hosts.check_members_unchanged()
    assert [notices(engine, "lost_disk") for engine in cluster.engines.values()] == [""] * 3


def test_stray_with_the_first_founders_id_leaves_no_notice_on_the_followers(make_hosts):
    """It asks the followers to found a group, from which they conclude that member 1 has lost its disk."""
    hosts = make_hosts(config=NO_REPLACEMENTS)
    cluster = hosts.cluster
    cluster.engines[1].transfer_leadership(2)
    cluster.stop(1)
    stray = hosts.start("stray", 1, earlier_starts=2)
    wait_until(lambda: cluster.engines[3]._membership_status.report.others[1].claim, ignoring=KeyError)
    cluster.start(1)
    hosts.wait_until_refused(stray, by=(2, 3))
    wait_until(lambda: not any(engine.status().notices for engine in cluster.engines.values()))


def test_member_takes_its_id_back_from_an_unreachable_host_with_the_same_settings(hosts, cluster):
    stray = hosts.start("stray", 3, cluster.addresses, listen=new_address())
    hosts.wait_until_refused(stray, by=(1, 2))
    cluster.stop(3)
    wait_until(lambda: all(peer.connected for peer in stray.peers()), "the stray is admitted")
    cluster.start(3)
    hosts.check_members_unchanged()


@pytest.mark.parametrize("stray_keeps_running", [True, False])
def test_h28_stray_does_not_let_a_waiting_copy_displace_the_member(hosts, cluster, stray_keeps_running):
    cluster.stop(3)
    shutil.copytree(cluster.directory / "3", cluster.directory / "copy")
    member = cluster.start(3)
    hosts.check_members_work()
    cluster.engines[1].transfer_leadership(
        3
    )  # a follower hears another so rarely that a short stall looks like its end
    copy = hosts.start("copy", 3)
    hosts.wait_until_refused(copy, by=(1, 2))
    last_index = copy.status().last_index
    before = start_counter_of(member), start_counter_of(copy)
    for _ in range(3):
        stray = hosts.start("stray", 3, earlier_starts=2)
        wait_until(lambda stray=stray: any(peer.connected or peer.trouble for peer in stray.peers()))
        stray.close(graceful=False)
    if stray_keeps_running:
        hosts.start("stray", 3)
    time.sleep(LIVENESS_S + 1.5)  # the copy dials every second
    hosts.check_members_unchanged()
    assert copy.status().last_index == last_index
    assert (start_counter_of(member), start_counter_of(copy)) == before


def test_stray_does_not_displace_a_learner_and_is_checked_again_at_its_promotion(hosts, cluster):
    leader, members = cluster.engines[1], cluster.addresses | {4: new_address()}
    learner = hosts.start("learner", 4, members, bootstrap=(1, 2, 3))
    leader.add_learner(4, members[4])
    wait_until(lambda: learner.applied_index == leader.applied_index)
    wait_until(lambda: not leader._membership_status.report.others[4].blank, ignoring=KeyError)
    for _ in range(2):
        hosts.start("stray", 4, {1: new_address(), 4: new_address()}).close(graceful=False)
    stray = hosts.start("stray", 4)
    hosts.wait_until_refused(stray, by=(1,))
    wait_until(lambda: learner.applied_index == leader.applied_index)

    # The stray could have received data as a learner, so the leader must admit it again to see its greeting.
    def connected_s():
        return next(peer.for_s for peer in leader.peers() if peer.id == 4 and peer.connected)

    wait_until(lambda: connected_s() > 1, ignoring=StopIteration)
    promoted_s = time.monotonic()
    leader.promote(4)
    wait_until(lambda: connected_s() < time.monotonic() - promoted_s, ignoring=StopIteration)
    hosts.check_members_work()
    wait_until(lambda: learner.applied_index == leader.applied_index)
    assert stray.applied_index == 0


def test_new_host_does_not_pass_on_a_strays_address(make_hosts):
    """The two hosts talk to each other while both are empty."""
    hosts = make_hosts(config=NO_REPLACEMENTS)
    cluster = hosts.cluster
    members = cluster.addresses | {4: new_address()}
    cluster.stop(3)
    new = hosts.start("new", 4, members, bootstrap=(1, 2, 3))
    stray_members = {3: new_address(), 4: members[4]}
    hosts.start("stray", 3, stray_members, earlier_starts=2, bootstrap=(1, 2, 3))
    wait_until(lambda: new._membership_status.report.others[3].greeted, ignoring=KeyError)
    cluster.engines[1].add_voter(4, members[4])
    wait_for_voters(new, 1, 2, 3, 4)
    assert members_of(new)[3] == members_of(cluster.engines[1])[3] == members[3]


def test_shared_member_survives_a_restart_beside_a_stray(hosts, cluster):
    def open_shared(name, members):
        options = {"cluster": CLUSTER_ID, "member_id": 3, "members": members, "config": cluster.config}
        return hosts.enter_context(tenure.open(cluster.directory / name, shared=True, keeper=False, **options))

    cluster.stop(3)
    member = open_shared("3", cluster.addresses)
    member.set("key", b"first")
    stray = hosts.start("stray", 3)
    wait_until(lambda: all(peer.trouble == "turned_away" for peer in stray.peers()))
    member.set("key", b"second")
    member.close()
    wait_for_notice(cluster.engines[1], "id_in_use", RESERVED)
    assert open_shared("3", cluster.addresses).get("key") == b"second"
    assert members_of(cluster.engines[1]) == cluster.addresses


def test_stray_does_not_keep_the_leader_from_a_new_host(hosts, cluster):
    """The new host is empty itself, and meets the stray first."""
    members = cluster.addresses | {4: new_address()}
    new = hosts.start("new", 4, members, bootstrap=(1, 2, 3))
    stray = hosts.start("stray", 1, {1: new_address(), 4: members[4]}, earlier_starts=2, bootstrap=(1, 2, 3))
    wait_until(lambda: new._membership_status.report.others[1].blank, ignoring=KeyError)
    cluster.engines[1].add_voter(4, members[4])
    wait_for_voters(new, 1, 2, 3, 4)
    assert stray.applied_index == 0


def test_h28_empty_host_does_not_tell_a_member_to_outbid_a_stray(hosts, cluster):
    """A waiting copy of the member's directory would get the same advice, and could then displace the member."""
    cluster.stop_all(graceful=False)
    members = {1: new_address(), 2: cluster.addresses[2], 3: new_address()}
    empty = hosts.start("empty", 2, members)
    with hosts.start("stray", 3, members, earlier_starts=3):
        wait_until(lambda: empty._membership_status.report.others[3].greeted, ignoring=KeyError)
    member = cluster.start(3)
    wait_until(lambda: any(peer.id == 2 and peer.connected for peer in member.peers()), "the empty host admits it")
    assert start_counter_of(member) == 2
