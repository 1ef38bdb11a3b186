"""A leader whose state machine is rolling back must not serve reads from the outdated state."""

import threading
from concurrent.futures import ThreadPoolExecutor

from tests.harness.local_cluster import LocalCluster
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.lease import Lease


class PausingMachine:
    """Raises for every command, and pauses the resulting rollback until `may_restore` is set."""

    def __init__(self):
        self.is_restoring, self.may_restore = threading.Event(), threading.Event()
        self.failed_index = 0

    def apply(self, batch):
        self.failed_index = batch[0].index
        raise ValueError("a bug in the state machine")

    def snapshot(self):
        return [b"state"]

    def restore(self, pieces):
        if self.failed_index:
            self.is_restoring.set()
            self.may_restore.wait(HANG_S)


def test_leader_has_no_lease_until_its_rollback_is_complete():
    with LocalCluster(2, machine=PausingMachine) as cluster, ThreadPoolExecutor(1) as pool:
        leader = cluster.leading_engine()
        machine = cluster.machines[leader.member_id]
        pool.submit(leader.propose, b"command")
        try:
            assert machine.is_restoring.wait(HANG_S)
            assert leader.try_lease_read() is None
            # The follower's reply to the entry that skips the command would normally renew the lease.
            wait_until(lambda: leader.status().commit_index > machine.failed_index, "the next entry is committed")
            assert leader.try_lease_read() is None

            dependent = Lease()
            generation = dependent.generation
            leader.register_leader_loss_callback(dependent)
            assert dependent.generation > generation
        finally:
            machine.may_restore.set()
        wait_until(lambda: leader.try_lease_read() is not None, "the lease is renewed")
