"""How a member that was away for long gets a snapshot: over links that break or are slow, and through restarts."""

from __future__ import annotations

import random
import shutil

import pytest
from tests.harness.proxy import Proxy, port_of
from tests.harness.speed import fast_enough
from tests.harness.waiting import wait_until

from tenure._dev import file_faults
from tenure._store.machine import KeyValueMachine
from tenure.config import Config

from .cluster import BUSY_ELECTION_S, FAST, Cluster
from .test_snapshots import EVERY, counters, files, write

BEHIND = 3
KEYS = 3000
SIZE = 2000
PIECE = 1 << 16


def config(**changes):
    return Config(
        **{
            "heartbeat_s": FAST.heartbeat_s,
            "election_timeout_s": BUSY_ELECTION_S,
            "segment_bytes": 4 << 20,
            "snapshot_every": EVERY,
            "max_message_bytes": PIECE,
            **changes,
        }
    )


class LinkedCluster(Cluster):
    """Three members; what the others send to the third goes over a link."""

    link = None
    left_at = 0  # the last index of the third member when it went

    def start(self, id):
        direct = self.members
        if self.link is None:
            self.link = Proxy(port_of(direct[BEHIND]), buffer_bytes=1 << 15)
        try:
            if id != BEHIND:
                self.members = {**direct, BEHIND: self.link.address}
            return super().start(id)
        finally:
            self.members = direct

    def leave(self):
        """The third member goes once there is a group, and one of the others leads."""
        self.leader()
        wait_until(lambda: all(engine.applied_index for engine in self.engines.values()), "a founder is missing")
        self.kill()
        return self.leader()

    def run_ahead(self, count, **how):
        """The leader, and the index of the last of `count` writes, which only a snapshot can bring to the third member.

        Until the others have shortened their logs, the leader would send it those instead.
        """
        leader = self.leave()
        last = write(leader, count, **how)
        others = self.engines.values()
        wait_until(lambda: all(one.status().first_index > self.left_at + 1 for one in others), "the logs reach back")
        return leader, last

    def kill(self):
        self.left_at = self.behind.status().last_index
        self.engines.pop(BEHIND).close(graceful=False)

    @property
    def behind(self):
        return self.engines[BEHIND]

    def caught_up(self, index, timeout=30.0):
        wait_until(lambda: self.behind.applied_index >= index, "the member lags")
        hashes = {machine.state_hash for id, machine in self.machines.items() if id in self.engines}
        wait_until(lambda: len({self.machines[id].state_hash for id in self.engines}) == 1, f"states differ: {hashes}")


@pytest.fixture
def linked(tmp_path):
    made = []

    def make(**changes):
        cluster = LinkedCluster(tmp_path, 3, config=config(tells_address=False, **changes), machine=KeyValueMachine)
        made.append(cluster)
        return cluster

    yield make
    file_faults.clear()
    for cluster in made:
        cluster.close(graceful=False)
        cluster.link.close()


def half_received(cluster, part=0.5):
    """Wait until about half of a file has come; its name and size so far."""
    folder = cluster.folder / str(BEHIND)
    found = []

    def there():
        found[:] = [(path.name, path.stat().st_size) for path in folder.glob("snapnew-in-*")]
        return found and found[0][1] > part * int(found[0][0].split("-")[5], 16)

    wait_until(there, "nothing is received")
    return found[0]


def test_what_was_received_survives_a_restart_of_the_receiver(linked):
    """It resumes where it was, although the leader has a later snapshot by then."""
    cluster = linked()
    leader, _ = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 4 << 20
    cluster.start(BEHIND)
    name, _ = half_received(cluster)
    cluster.kill()
    (kept,) = (cluster.folder / str(BEHIND)).glob("snapnew-in-*")
    assert kept.name == name
    size = kept.stat().st_size
    before = counters(leader)["snapshot_index"]
    last = write(leader, 1500, first=6000, keys=KEYS, size=SIZE)
    wait_until(lambda: counters(leader)["snapshot_index"] > before, "no later snapshot was taken")
    cluster.link.requests.bytes_per_s = None
    cluster.start(BEHIND)
    cluster.caught_up(last)
    seen = counters(cluster.behind)
    assert (seen["snapshots_resumed"], seen["snapshots_installed"]) == (1, 1)
    assert seen["snapshot_received_bytes"] <= int(name.split("-")[5], 16) - size + (1 << 20)
    assert not files(cluster.folder / str(BEHIND), "snapnew-in")


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("damage", ["header", "middle", "end", "cut"])
def test_a_beginning_that_is_damaged_meanwhile_is_used_as_far_as_it_is_sound(linked, damage):
    cluster = linked()
    _, last = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 8 << 20
    cluster.start(BEHIND)
    name, _ = half_received(cluster)
    cluster.kill()
    path = cluster.folder / str(BEHIND) / name
    content = bytearray(path.read_bytes())
    at = {"header": 100, "middle": len(content) // 2, "end": len(content) - 1, "cut": 0}[damage]
    content[at] ^= damage != "cut"
    path.write_bytes(content[: len(content) // 3] if damage == "cut" else content)
    cluster.link.requests.bytes_per_s = None
    cluster.start(BEHIND)
    cluster.caught_up(last)
    seen = counters(cluster.behind)
    assert seen["snapshots_installed"] == 1
    assert seen["snapshots_resumed"] == (damage != "header")


def test_a_connection_that_breaks_costs_a_piece(linked):
    cluster = linked()
    _, last = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 8 << 20
    cluster.start(BEHIND)
    for part in (0.2, 0.4, 0.6):
        half_received(cluster, part)
        cluster.link.hang_up()
    cluster.caught_up(last)
    seen = counters(cluster.behind)
    assert seen["snapshots_installed"] == 1
    assert seen["snapshot_received_bytes"] <= max(p.stat().st_size for p in (cluster.folder / "3").glob("snap-*"))


def test_over_a_slow_link_nothing_is_sent_over_and_over(linked):
    """A piece takes longer than it takes to ask again. The log no longer reaches back to the member: it is not sent."""
    cluster = linked(max_message_bytes=1 << 20, segment_bytes=(2 << 20) + (64 << 10))
    leader, last = cluster.run_ahead(12_000, keys=KEYS, size=600)
    (*_, size) = [path.stat().st_size for path in sorted((cluster.folder / str(leader.member_id)).glob("snap-*"))]
    cluster.link.requests.bytes_per_s = 200_000
    before = cluster.link.requests.forwarded_bytes
    cluster.start(BEHIND)
    cluster.caught_up(last, timeout=60)
    assert counters(cluster.behind)["snapshots_installed"] == 1
    assert cluster.link.requests.forwarded_bytes - before < 1.6 * size + 500_000


def test_over_a_slow_link_the_log_is_sent_once(linked):
    """An append takes longer than many heartbeats, and the queue of the link is full before the log has gone."""
    cluster = linked(snapshot_every=1_000_000, max_message_bytes=1 << 20)
    last = write(cluster.leave(), 3000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 1 << 20
    before = cluster.link.requests.forwarded_bytes
    cluster.start(BEHIND)
    cluster.caught_up(last, timeout=60)
    assert counters(cluster.behind)["snapshots_installed"] == 0
    forwarded = cluster.link.requests.forwarded_bytes - before
    assert forwarded > 3000 * SIZE
    fast_enough(forwarded < 1.3 * 3000 * SIZE, f"{forwarded} bytes were sent for a log of {3000 * SIZE}")


@pytest.mark.long
def test_a_member_that_is_at_a_snapshot_does_not_hold_the_log_for_ever(linked):
    """Above the limit it is offered the latest snapshot, and the leader forgets what it kept."""
    cluster = linked(max_snapshot_hold_bytes=4 << 20)
    leader, _ = cluster.run_ahead(4000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 4 << 20
    cluster.start(BEHIND)
    half_received(cluster, 0.02)
    cluster.link.requests.bytes_per_s = 300_000
    held = leader.status().first_index
    last = write(leader, 8000, first=4000, keys=KEYS, size=SIZE)
    wait_until(lambda: leader.status().first_index > held + 100, "the log is held")
    cluster.link.requests.bytes_per_s = None
    cluster.caught_up(last)
    assert counters(cluster.behind)["snapshots_installed"] >= 1


def test_a_file_that_is_damaged_at_the_leader_is_written_anew(linked):
    cluster = linked()
    _, last = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    senders = list(cluster.engines.values())  # both, since either may lead by the time that the file is needed
    for sender in senders:
        wait_until(lambda sender=sender: sender.applied_index >= last, "a member lags")
        sender.take_snapshot(timeout=30)  # after this one, no other is due
        for file in (cluster.folder / str(sender.member_id)).glob("snap-*"):
            content = bytearray(file.read_bytes())
            content[len(content) // 2] ^= 1
            file.write_bytes(content)
    cluster.start(BEHIND)
    cluster.caught_up(last)
    assert max(counters(sender)["snapshots_damaged"] for sender in senders) == 1
    assert counters(cluster.behind)["snapshots_installed"] == 1


def test_another_leader_s_file_is_not_mixed_with_the_first_one_s(linked):
    """The partial file is dropped, or resumed if the new leader has the same bytes. The two are never mixed."""
    cluster = linked()
    leader, last = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 4 << 20
    cluster.start(BEHIND)
    half_received(cluster, 0.3)
    other = next(id for id in cluster.engines if id not in {leader.member_id, BEHIND})
    leader.transfer_leadership(other)
    cluster.caught_up(last)
    assert cluster.leader().member_id == other
    assert counters(cluster.behind)["snapshots_installed"] == 1


def test_a_partial_snapshot_that_is_no_longer_needed_is_deleted(linked):
    cluster = linked()
    cluster.leader()
    last = write(cluster.leader(), 2500, keys=KEYS, size=100)
    cluster.caught_up(last)
    cluster.kill()
    folder = cluster.folder / str(BEHIND)
    left = folder / f"snapnew-in-{0:08x}-{100:016x}-{1:016x}-{5000:016x}-{random.getrandbits(31) | 1:08x}"
    left.write_bytes(bytes(3000))
    useless = folder / "snapnew-in-00000000-0000000000000064-0000000000000001"
    useless.write_bytes(b"of an older build")
    cluster.start(BEHIND)
    assert not useless.exists()
    wait_until(lambda: not left.exists(), "it is kept")


def test_a_copy_of_the_folder_made_while_a_file_is_received_starts(linked, tmp_path):
    """Like a power loss during the transfer: the start finds a partial file that the log does not mention."""
    cluster = linked()
    _, last = cluster.run_ahead(6000, keys=KEYS, size=SIZE)
    cluster.link.requests.bytes_per_s = 4 << 20
    cluster.start(BEHIND)
    half_received(cluster, 0.3)
    shutil.copytree(cluster.folder / str(BEHIND), tmp_path / "copy")
    cluster.kill()
    shutil.rmtree(cluster.folder / str(BEHIND))
    (tmp_path / "copy").rename(cluster.folder / str(BEHIND))
    cluster.link.requests.bytes_per_s = None
    cluster.start(BEHIND)
    cluster.caught_up(last)
    assert counters(cluster.behind)["snapshots_installed"] == 1
