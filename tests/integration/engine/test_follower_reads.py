"""With three voters, the leader answers a follower's ReadIndex request without a heartbeat round."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.message_tap import MessageTap
from tests.harness.network import Network
from tests.harness.timing import NO_ELECTIONS, without_sync
from tests.harness.waiting import HANG_S, wait_until


@pytest.fixture
def pair():
    """The leader, a follower, and the link to that follower."""
    with Network() as network, LocalCluster(3, config=without_sync(NO_ELECTIONS), network=network) as cluster:
        leader, (follower, third) = cluster.leader, cluster.followers
        cluster.stop(third.engine.member_id)  # so a write proves that the leader replicates to the follower
        leader["key"] = b"old"
        # A member issues internal reads until it has caught up.
        wait_until(
            lambda: follower["key"] == b"old" and not follower.engine._is_catching_up, "the follower has caught up"
        )
        yield leader, follower, network.directions[leader.engine.member_id, follower.engine.member_id]


def test_a_follower_reads_each_write_without_a_heartbeat(pair):
    leader, follower, link = pair
    MessageTap(link).holds = {"MsgHeartbeat"}
    for number in range(20):
        leader["key"] = b"%d" % number
        assert follower["key"] == b"%d" % number


def test_read_index_reply_carries_the_leaders_time(pair):
    leader, follower, link = pair
    leader_ms, follower_ms = (store.engine.state_machine.date_ms for store in (leader, follower))
    link.delay_s = 0.4
    wait_until(lambda: leader_ms() - follower_ms() > 100, "the follower's time lags")
    MessageTap(link).holds = {"MsgHeartbeat"}
    link.hurry()
    due_ms = leader_ms()
    assert follower["key"] == b"old"
    assert follower_ms() >= due_ms


def test_out_of_order_read_index_reply_completes_only_its_own_read(pair):
    leader, follower, link = pair
    tap = MessageTap(link)
    tap.holds = {"MsgReadIndexResp"}
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(follower.get, "key")
        wait_until(lambda: tap.held, "the first read is answered")
        tap.holds = set()
        leader["key"] = b"new"
        assert follower["key"] == b"new"
        assert not first.done()
        tap.release()  # its index is now below the follower's commit index
        assert first.result(HANG_S) == b"new"
