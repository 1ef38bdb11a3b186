"""Snapshot transfer to a lagging member, over slow or broken links and across restarts."""

import contextlib
import random
import shutil
import threading
from dataclasses import replace
from functools import partial

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.speed import fast_enough
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from .situations import stop_unheard
from .snapshots import EVERY, await_snapshots, counters, files, set_command, write

BEHIND = 3
KEYS = 3000
SIZE = 2000
CHUNK = 1 << 16


class Link:
    """Controls traffic from members 1 and 2 to member 3."""

    def __init__(self, cluster):
        self.cluster, self.folder = cluster, cluster.directory / str(BEHIND)
        self.directions = [cluster.network.directions[id, BEHIND] for id in (1, 2)]
        self._turn = threading.Lock()  # stops a proxy thread from cutting a healed link on a stale condition
        self._is_enough = lambda: False
        for direction in self.directions:
            direction.change = partial(self._cut_if_enough, direction)

    def _cut_if_enough(self, direction, data):
        with self._turn:
            if self._is_enough():
                direction.cut()
        return data

    def pass_until(self, is_enough):
        with self._turn:
            self._is_enough = is_enough
            for direction in self.directions:
                direction.heal()

    @property
    def forwarded_bytes(self):
        return sum(direction.forwarded_bytes for direction in self.directions)

    def limit(self, bytes_per_s):
        for direction in self.directions:
            direction.bytes_per_s = bytes_per_s

    def pass_only(self, part):
        """Start member 3 if needed, and forward only the fraction `part` of a snapshot. Return the file's name."""

        def received():
            with contextlib.suppress(FileNotFoundError):
                for path in self.folder.glob("snapnew-in-*"):
                    if path.stat().st_size > part * int(path.name.split("-")[5], 16):
                        return path.name
            return None

        self.pass_until(received)
        self.cluster.start_all()
        return wait_until(received, "a part of a file is received")

    def pass_all(self):
        self.pass_until(lambda: False)

    def hang_up(self):
        self.cluster.network.drop((1, BEHIND), (2, BEHIND))


@pytest.fixture
def linked(tmp_path):
    """Makes three members, and returns them and the link to the third one."""
    with contextlib.ExitStack() as stack:

        def make(**changes):
            config = replace(STABLE, **{"snapshot_every": EVERY, "max_message_bytes": CHUNK} | changes)
            network = stack.enter_context(Network(buffer_bytes=1 << 15))
            cluster = stack.enter_context(LocalCluster(3, config=config, directory=tmp_path, network=network))
            cluster.converge()
            return cluster, Link(cluster)

        yield make


def run_ahead(cluster, count, **how):
    """Stop member 3 and make `count` writes. Return the leader and the last index.

    Waits for log compaction, so that member 3 can only catch up by snapshot.
    """
    left_at = cluster.engines[BEHIND].status().last_index
    leader = stop_unheard(cluster, BEHIND, graceful=False)
    last = write(leader, count, **how)
    await_snapshots(cluster, last)
    others = cluster.engines.values()
    wait_until(lambda: all(one.status().first_index > left_at + 1 for one in others), "the logs reach back")
    return leader, last


def caught_up(cluster, index):
    """Wait until member 3 has applied `index` and converged, and return its counters."""
    wait_until(lambda: cluster.engines[BEHIND].applied_index >= index, "the member lags")
    cluster.converge()
    return counters(cluster.engines[BEHIND])


def test_snapshot_transfer_resumes_after_the_receiver_restarts(linked):
    """The leader has a newer snapshot by then."""
    cluster, link = linked()
    leader, _ = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    name = link.pass_only(0.5)
    cluster.kill(BEHIND)
    (kept,) = link.folder.glob("snapnew-in-*")
    assert kept.name == name
    size = kept.stat().st_size
    before = counters(leader)["snapshot_index"]
    last = write(leader, 1500, first=6000, keys=KEYS, size=SIZE)
    wait_until(lambda: counters(leader)["snapshot_index"] > before, "no later snapshot was taken")
    link.pass_all()
    cluster.start(BEHIND)
    seen = caught_up(cluster, last)
    assert (seen["snapshots_resumed"], seen["snapshots_installed"]) == (1, 1)
    assert seen["snapshot_received_bytes"] <= int(name.split("-")[5], 16) - size + (1 << 20)
    assert not files(link.folder, "snapnew-in")


@pytest.mark.parametrize("damage", ["header", "middle", "end", "cut"])
def test_corrupt_partial_snapshot_is_resumed_from_its_valid_prefix(linked, damage):
    cluster, link = linked()
    _, last = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    name = link.pass_only(0.5)
    cluster.kill(BEHIND)
    path = link.folder / name
    content = bytearray(path.read_bytes())
    at = {"header": 100, "middle": len(content) // 2, "end": len(content) - 1, "cut": 0}[damage]
    content[at] ^= damage != "cut"
    path.write_bytes(content[: len(content) // 3] if damage == "cut" else content)
    link.pass_all()
    cluster.start(BEHIND)
    seen = caught_up(cluster, last)
    assert seen["snapshots_installed"] == 1
    assert seen["snapshots_resumed"] == (damage != "header")


def test_broken_connection_does_not_restart_the_snapshot_transfer(linked):
    cluster, link = linked()
    _, last = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    for part in (0.2, 0.4, 0.6):
        link.pass_only(part)
        link.hang_up()
    link.pass_all()
    seen = caught_up(cluster, last)
    assert seen["snapshots_installed"] == 1
    assert seen["snapshot_received_bytes"] <= max(p.stat().st_size for p in (cluster.directory / "3").glob("snap-*"))


def test_snapshot_chunks_are_not_resent_repeatedly_over_a_slow_link(linked):
    """Sending one chunk takes longer than the retry interval."""
    cluster, link = linked(max_message_bytes=1 << 20, segment_bytes=(2 << 20) + (64 << 10))
    leader, last = run_ahead(cluster, 12_000, keys=KEYS, size=600)
    (*_, size) = [path.stat().st_size for path in sorted((cluster.directory / str(leader.member_id)).glob("snap-*"))]
    link.limit(200_000)
    before = link.forwarded_bytes
    cluster.start(BEHIND)
    assert caught_up(cluster, last)["snapshots_installed"] == 1
    assert link.forwarded_bytes - before < 1.6 * size + 500_000


@pytest.mark.speed
def test_log_entries_are_sent_only_once_over_a_slow_link(linked):
    """One append spans many heartbeats, and the send queue fills up."""
    cluster, link = linked(snapshot_every=1_000_000, max_message_bytes=1 << 20)
    cluster.kill(BEHIND)
    last = write(cluster.leading_engine(), 3000, keys=KEYS, size=SIZE)
    link.limit(1 << 20)
    before = link.forwarded_bytes
    cluster.start(BEHIND)
    assert caught_up(cluster, last)["snapshots_installed"] == 0
    forwarded = link.forwarded_bytes - before
    assert 3000 * SIZE < forwarded < 2 * 3000 * SIZE
    fast_enough(forwarded < 1.3 * 3000 * SIZE, f"{forwarded} bytes were sent for a log of {3000 * SIZE}")


def test_slow_snapshot_receiver_does_not_block_log_compaction_forever(linked):
    """Past `max_snapshot_hold_bytes`, the leader compacts its log and offers the latest snapshot."""
    cluster, link = linked(max_snapshot_hold_bytes=4 << 20)
    leader, _ = run_ahead(cluster, 4000, keys=KEYS, size=SIZE)
    link.pass_only(0.02)
    link.limit(300_000)
    link.pass_all()
    held = leader.status().first_index
    last = write(leader, 8000, first=4000, keys=KEYS, size=SIZE)
    wait_until(lambda: leader.status().first_index > held + 100, "the log is held")
    link.limit(None)
    assert caught_up(cluster, last)["snapshots_installed"] >= 1


def write_singly(leader, count, size):
    """Make `count` writes, each in an entry of its own, and return the last index."""
    return max(leader.propose(set_command(number, keys=50, size=size)).index for number in range(count))


def snapshot_without_member_3(cluster, size):
    """Stop member 3, and take a snapshot that it must download. Return the leader and the snapshot's index."""
    leader = stop_unheard(cluster, BEHIND, graceful=False)
    left_at = leader.applied_index
    write_singly(leader, cluster.config.snapshot_every + 10, size)
    index = leader.take_snapshot()
    wait_until(lambda: leader.status().first_index > left_at + 1, "the log reaches back")
    return leader, index


def test_log_from_before_a_download_does_not_count_against_the_hold_limit(linked):
    cluster, link = linked(snapshot_every=100, max_snapshot_hold_bytes=1 << 20)
    leader, _ = snapshot_without_member_3(cluster, 40_000)
    write_singly(leader, 50, 40_000)
    name = link.pass_only(0.5)
    leader.take_snapshot()
    passes = counters(leader)["passes"]
    wait_until(lambda: counters(leader)["passes"] > passes + 10, "the loop stands still")
    link.pass_all()
    seen = caught_up(cluster, leader.applied_index)
    assert (seen["snapshots_installed"], seen["snapshot_received_bytes"]) == (1, int(name.split("-")[5], 16))


@pytest.mark.long
def test_long_log_is_kept_for_a_member_that_has_installed_the_snapshot_before_it(linked):
    """The leader takes its next snapshot while the member is more than 64 MiB behind."""
    cluster, link = linked(snapshot_every=200, max_message_bytes=1 << 20)
    leader, index = snapshot_without_member_3(cluster, 10)
    write_singly(leader, 120, 500_000)
    cluster.start(BEHIND)
    link.pass_until(lambda: cluster.engines[BEHIND].applied_index > index)
    wait_until(lambda: cluster.engines[BEHIND].applied_index > index, "the snapshot is not installed")
    last = write_singly(leader, 50, 500_000)
    leader.take_snapshot()
    link.pass_all()
    assert caught_up(cluster, last)["snapshots_installed"] == 1


def test_leader_rewrites_a_corrupt_snapshot_before_sending_it(linked):
    cluster, _ = linked()
    _, last = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    senders = list(cluster.engines.values())  # either may be the leader when the file is needed
    for sender in senders:
        wait_until(lambda sender=sender: sender.applied_index >= last, "a member lags")
        sender.take_snapshot()  # so that no further snapshot is due
        for file in (cluster.directory / str(sender.member_id)).glob("snap-*"):
            content = bytearray(file.read_bytes())
            content[len(content) // 2] ^= 1
            file.write_bytes(content)
    cluster.start(BEHIND)
    caught_up(cluster, last)
    assert max(counters(sender)["snapshots_damaged"] for sender in senders) == 1
    assert counters(cluster.engines[BEHIND])["snapshots_installed"] == 1


def test_snapshot_data_from_different_leaders_is_never_mixed(linked):
    """The partial file is resumed only if the new leader has the same bytes."""
    cluster, link = linked()
    leader, last = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    link.pass_only(0.3)
    other = next(id for id in cluster.engines if id not in {leader.member_id, BEHIND})
    leader.transfer_leadership(other)
    link.pass_all()
    caught_up(cluster, last)
    assert cluster.leading_engine().member_id == other
    assert counters(cluster.engines[BEHIND])["snapshots_installed"] == 1


def test_obsolete_partial_snapshot_is_deleted(linked):
    cluster, link = linked()
    last = write(cluster.leading_engine(), 2500, keys=KEYS, size=100)
    caught_up(cluster, last)
    cluster.kill(BEHIND)
    left = link.folder / f"snapnew-in-{0:08x}-{EVERY:016x}-{1:016x}-{5000:016x}-{random.getrandbits(31) | 1:08x}"
    left.write_bytes(bytes(3000))
    useless = link.folder / "snapnew-in-00000000-0000000000000064-0000000000000001"
    useless.write_bytes(b"of an older build")
    cluster.start(BEHIND)
    assert not useless.exists()
    wait_until(lambda: not left.exists(), "it is kept")


def test_member_starts_from_a_directory_copied_mid_transfer(linked, tmp_path):
    """Simulates a power loss: startup finds a partial file that the log does not mention."""
    cluster, link = linked()
    _, last = run_ahead(cluster, 6000, keys=KEYS, size=SIZE)
    link.pass_only(0.3)
    shutil.copytree(link.folder, tmp_path / "copy", ignore=shutil.ignore_patterns("reached"))  # may be newer
    cluster.kill(BEHIND)
    shutil.rmtree(link.folder)
    (tmp_path / "copy").rename(link.folder)
    link.pass_all()
    cluster.start(BEHIND)
    assert caught_up(cluster, last)["snapshots_installed"] == 1
