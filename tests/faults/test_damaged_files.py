"""Corruption of each kind of file on one member: no acknowledged write is lost, and errors explain the fix."""

import contextlib
import dataclasses
import errno
import json
import os
import shutil
import struct

import pytest
from click.testing import CliRunner
from tests.faults import damage
from tests.harness.frame_tap import FrameTap
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.restores import end_pause_of_locks
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure import errors
from tenure._dev import file_faults
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.cli.log import log as log_command
from tenure.cli.recover import recover as recover_command
from tenure.engine import State
from tenure.engine._directory import recovery
from tenure.engine._opening import free_addresses
from tenure.migration import backup
from tenure.replicated import command

CONFIG = SHORT_PROMISES
UNDERSTOOD = "--yes-i-understand-that-writes-may-be-lost"
# The extra groups rely on election timeouts to get a leader.
QUICK_ELECTIONS = dataclasses.replace(CONFIG, election_timeout_s=1.0)


class Notes:
    def __init__(self):
        self.texts = []

    @command
    def note(self, text):
        self.texts.append(text)
        if not text:
            raise ValueError("nothing to note")


def text_of(number):
    return f"write-{number}-"


class Load:
    """Numbered writes to a store, to each of its groups, or to a replicated class."""

    def __init__(self, cluster):
        self.cluster, self.count = cluster, 0

    def write(self, count, id=None):
        id = id or self.cluster.leader_id()
        for _ in range(count):
            text = text_of(self.count)
            if id in self.cluster.replicas:
                self.cluster.replicas[id].call(Notes.note, text)
            else:
                for group in self.cluster.engines[id].groups:
                    self._set(group, text.encode())
            self.count += 1

    @staticmethod
    def _set(group, key):
        def is_acknowledged():
            with contextlib.suppress(errors.OutcomeUnknown):
                return group.propose(encode((b"SET", key, b"1"))) is not None

        wait_until(is_acknowledged)

    def found_on(self, id):
        """Return how many writes the member sees (the minimum over its groups)."""
        if id in self.cluster.replicas:
            return self.cluster.replicas[id].read(lambda notes: len(notes.texts))
        groups = self.cluster.engines[id].groups
        for group in groups:
            group.linearizable_read()
        return min(group.state_machine.count() for group in groups)

    def snapshot(self):
        for id in self.cluster.running():
            assert self.found_on(id) == self.count
            for group in self.cluster.engines[id].groups:
                group.take_snapshot()


KINDS = {
    "store": {"config": CONFIG},
    "groups": {"config": QUICK_ELECTIONS, "groups": 3},
    "class": {"config": CONFIG, "machine": Notes},
}


@contextlib.contextmanager
def loaded(tmp_path, kind="store", size=3):
    """Yield a cluster with two snapshots in each group, followed by more writes."""
    with LocalCluster(size, directory=tmp_path, **KINDS[kind]) as cluster:
        load = Load(cluster)
        for _ in range(2):
            load.write(3)
            load.snapshot()
        load.write(3)
        yield cluster, load


def restart_from_backup(cluster, tmp_path):
    with (tmp_path / "backup").open("wb") as file:
        backup.Backup(cluster.engines[1], HANG_S).write(file)
    cluster.stop(1)
    backup.restore(tmp_path / "backup", tmp_path / "restored", cluster=None, member_id=1, voters=[1])
    cluster.start(1, directory=tmp_path / "restored")


def flip_all(directory, pattern):
    paths = list(directory.glob(pattern))
    assert paths
    for path in paths:
        damage.flip(path, path.stat().st_size - 30)


def cut_before(directory, text):
    path = damage.newest_segment(directory)
    os.truncate(path, damage.start_of_batch(path, text))


REFUSED = {
    "the last write": damage.flip_in,
    "zeros at the end": damage.zero_from,
    "a cut": cut_before,
    "an older write": lambda directory, _: damage.flip_in(directory, b"write-7-"),
    "no log": lambda directory, _: damage.newest_segment(directory).unlink(),
    "all snapshots": lambda directory, _: flip_all(directory, "snap-*"),
    "no snapshots": lambda directory, _: [path.unlink() for path in directory.glob("snap-*")],
    "identity": lambda directory, _: flip_all(directory, "identity"),
    "no identity": lambda directory, _: (directory / "identity").unlink(),
}


@pytest.mark.parametrize("kind", KINDS)
def test_damaged_member_fails_to_start_and_rejoins_with_an_empty_directory(tmp_path, kind):
    """Only the damaged member and one other have the last writes. The third lags, and starts first."""
    with loaded(tmp_path, kind) as (cluster, load):
        cluster.stop(3)
        load.write(3, 1)
        cluster.stop_all(graceful=False)
        directory, intact = tmp_path / "2", tmp_path / "intact"
        directory.rename(intact)
        for name, harm in REFUSED.items():
            shutil.copytree(intact, directory)
            harm(directory, text_of(load.count - 1).encode())
            before = damage.fingerprint(directory, but={"lock", "identity", "reached"})
            with pytest.raises(errors.StorageError, match=r"leader.* empty directory.*--join.*`tenure recover`"):
                cluster.start(2)
            assert damage.fingerprint(directory, but={"lock", "identity", "reached"}) == before, name
            shutil.rmtree(directory)
        for id in (3, 2, 1):
            cluster.start(id)
        cluster.elect(1)
        wait_until(lambda: cluster.engines[2].member_id in set(cluster.engines[1].configuration().voters) - {2})
        assert [load.found_on(id) for id in (1, 2, 3)] == [load.count] * 3


@pytest.mark.parametrize("kind", KINDS)
def test_member_restarts_after_damage_that_loses_no_data(tmp_path, kind):
    with loaded(tmp_path, kind) as (cluster, load):
        directory = tmp_path / "2"
        cluster.stop(2)
        for group in range(len(cluster.engines[1].groups)):
            flip_all(directory, max(directory.glob(f"snap-{group:08x}-*")).name)
        for name in ("reached", "time", "version", "machine", "code-note", "passed", "closed-*"):
            for path in directory.glob(name):
                path.write_bytes(b"\xff" * path.stat().st_size)
        flip_all(directory, "members")
        with pytest.raises(errors.StorageError, match=r"members is damaged.*You can delete that file"):
            cluster.start(2)
        (directory / "members").unlink()
        cluster.start(2)
        cluster.stop(3)
        load.write(1, 1)
        assert (cluster.engines[2].member_id, load.found_on(2)) == (2, load.count)


def shrink(cluster, voters):
    for id in range(3, voters, -1):
        cluster.engines[1].remove(id)
        cluster.stop(id)


@pytest.mark.parametrize(("size", "voters"), [(1, 1), (3, 1), (3, 2)])
@pytest.mark.parametrize("has_snapshots", [False, True])
def test_lost_log_tail_stops_a_small_group_until_it_is_recovered(tmp_path, size, voters, has_snapshots):
    """A sole voter loses the write. Of two voters, the other one has every write, so that one is recovered."""
    with LocalCluster(size, directory=tmp_path, config=CONFIG) as cluster:
        if size > voters:
            shrink(cluster, voters)
        load = Load(cluster)
        for _ in range(2):
            load.write(2)
            if has_snapshots:
                load.snapshot()
        load.write(2)
        with cluster.stores[1].lock("job") as lock:
            token = lock.token
        cluster.stop_all(graceful=False)
        damage.zero_from(tmp_path / "1", b"write-5-")
        before = damage.fingerprint(tmp_path / "1", but={"lock", "identity"})
        with pytest.raises(errors.CorruptLog, match=r"had been synced.*`tenure recover`.*group of two"):
            cluster.start(1)
        assert damage.fingerprint(tmp_path / "1", but={"lock", "identity"}) == before
        survivor, address = voters, cluster.addresses[voters]
        options = [str(tmp_path / str(survivor)), UNDERSTOOD, "--address", address, "--json"]
        name = json.loads(CliRunner().invoke(recover_command, options).stdout)["cluster"]
        cluster.start(survivor, cluster_id=name, members={survivor: address})
        assert load.found_on(survivor) == (5 if voters == 1 else 6)
        end_pause_of_locks(cluster.stores[survivor])
        with cluster.stores[survivor].lock("job") as lock:
            assert lock.token > token


def lose_unnoticed(directory, text):
    """Erase the log's tail and the `reached` file that would reveal the loss."""
    damage.zero_from(directory, text)
    (directory / "reached").unlink()


def recover_alone(cluster, directory):
    """Run `tenure recover` on member 1 and start it."""
    done = CliRunner().invoke(recover_command, [str(directory), UNDERSTOOD, "--json"])
    assert done.exit_code == 0, done.output
    cluster.start(1, cluster_id=json.loads(done.stdout)["cluster"])


@pytest.mark.parametrize("loses_term", [False, True], ids=["same term", "lost term"])
@pytest.mark.parametrize(("kind", "snapshot"), [*((kind, "snap-*") for kind in KINDS), ("class", "closed-*")])
def test_sole_voter_with_snapshot_ahead_of_log_recovers_all_writes(tmp_path, kind, snapshot, loses_term):
    with loaded(tmp_path, kind, size=1) as (cluster, load):
        if loses_term:
            cluster.stop(1)
            cluster.start(1)
            load.write(1, 1)
        if snapshot == "snap-*":
            load.snapshot()
        cluster.stop(1)
        directory = tmp_path / "1"
        assert list(directory.glob(snapshot))
        damage.zero_from(directory, b"write-8-")
        before = damage.fingerprint(directory, but={"lock", "identity"})
        for _ in range(2):
            with pytest.raises(errors.CorruptLog, match=r"had been synced.*`tenure recover`"):
                cluster.start(1)
        assert damage.fingerprint(directory, but={"lock", "identity"}) == before
        recover_alone(cluster, directory)
        assert load.found_on(1) == load.count


def test_fencing_tokens_keep_increasing_after_recovery_of_a_sole_voter(tmp_path):
    with loaded(tmp_path, size=1) as (cluster, load):
        with cluster.stores[1].lock("job") as lock:
            token = lock.token
        load.snapshot()
        cluster.stop(1)
        damage.zero_from(tmp_path / "1", b"write-7-")
        recover_alone(cluster, tmp_path / "1")
        end_pause_of_locks(cluster.stores[1])
        with cluster.stores[1].lock("job") as lock:
            assert lock.token > token


@pytest.mark.parametrize("kind", KINDS)
def test_a_snapshot_of_lost_entries_never_replaces_later_writes(tmp_path, kind):
    """The log loses a whole term. The new entries then get the indexes of that term's snapshot."""
    with loaded(tmp_path, kind, size=1) as (cluster, load):
        cluster.stop(1)
        cluster.start(1)
        load.write(1, 1)
        load.snapshot()
        lost_terms = [group.status().term for group in cluster.engines[1].groups]
        cluster.stop(1)
        lose_unnoticed(tmp_path / "1", b"write-8-")
        cluster.start(1)
        load.count = 100
        load.write(4, 1)
        assert all(
            group.status().term > lost for group, lost in zip(cluster.engines[1].groups, lost_terms, strict=True)
        )
        cluster.kill(1)
        cluster.start(1)
        if kind == "class":
            assert cluster.replicas[1].read(lambda notes: notes.texts[8:]) == [text_of(100 + n) for n in range(4)]
        elif kind == "store":
            assert cluster.stores[1].get_many([text_of(9), text_of(100)]) == [None, b"1"]
        assert load.found_on(1) == 12


def test_garbled_snapshot_name_does_not_inflate_the_term(tmp_path):
    with loaded(tmp_path, size=1) as (cluster, load):
        term = cluster.engines[1].status().term
        cluster.stop(1)
        newest = max((tmp_path / "1").glob("snap-*"))
        newest.rename(newest.with_name(newest.name[:-16] + "1" + newest.name[-15:]))
        cluster.start(1)
        assert load.found_on(1) == load.count
        assert cluster.engines[1].status().term == term + 1


@pytest.mark.parametrize("losses", [1, 2])
def test_backup_ignores_snapshot_of_lost_entries(tmp_path, losses):
    """The second loss erases the batch that raised the term after the first loss."""
    with loaded(tmp_path, size=1) as (cluster, load):
        if losses == 2:
            load.write(50)
            cluster.stop(1)
            lose_unnoticed(tmp_path / "1", b"write-9-")
            cluster.start(1)
            load.count = 9
            load.write(3)
        load.snapshot()
        cluster.stop(1)
        lose_unnoticed(tmp_path / "1", b"write-4-")
        cluster.start(1)
        cluster.stores[1]["later"] = b"1"
        restart_from_backup(cluster, tmp_path)
        assert cluster.stores[1].get("later") == b"1"


@pytest.mark.parametrize("has_same_index", [False, True], ids=["lower index", "same index"])
def test_backup_does_not_fall_back_to_snapshot_of_lost_entries(tmp_path, has_same_index):
    with loaded(tmp_path, size=1) as (cluster, load):
        load.write(20)
        lost_index = cluster.engines[1].take_snapshot()
        cluster.stop(1)
        lose_unnoticed(tmp_path / "1", b"write-8-")
        engine = cluster.start(1)
        cluster.stores[1]["later"] = b"1"
        while has_same_index and engine.applied_index < lost_index:
            load.write(1)
        index = engine.take_snapshot()
        (tmp_path / "1" / backup.snapshot_name(0, index, engine.status().term)).unlink()
        restart_from_backup(cluster, tmp_path)
        assert cluster.stores[1].get_many(["later", text_of(9)]) == [b"1", None]


@pytest.mark.parametrize("garbled", ["index", "term"])
def test_backup_skips_snapshot_with_garbled_name(tmp_path, garbled):
    with loaded(tmp_path, size=1) as (cluster, load):
        name = {"index": cluster.engines[1].take_snapshot(), "term": cluster.engines[1].status().term}
        path = tmp_path / "1" / backup.snapshot_name(0, **name)
        name[garbled] += 1 << 40
        path.rename(path.with_name(backup.snapshot_name(0, **name)))
        restart_from_backup(cluster, tmp_path)
        assert load.found_on(1) == load.count


@pytest.mark.parametrize("kind", ["store", "class"])
def test_last_remaining_member_becomes_leader_after_restart(tmp_path, kind):
    """No snapshot and no later write records that the last removal is committed."""
    with LocalCluster(3, directory=tmp_path, **KINDS[kind]) as cluster:
        shrink(cluster, 1)
        cluster.stop(1)
        assert cluster.start(1).wait_for_leader() == 1


def test_lost_log_tail_prevents_startup_after_group_grows_to_three(tmp_path):
    """The `members` file still lists this member as the only founder."""
    with LocalCluster(1, directory=tmp_path, config=CONFIG) as cluster:
        cluster.addresses.update(free_addresses([2, 3]))
        for id in (2, 3):
            cluster.start(id, bootstrap=[1])
            cluster.engines[1].add_voter(id, cluster.addresses[id])
        Load(cluster).write(2)
        cluster.stop_all(graceful=False)
        damage.zero_from(tmp_path / "1", b"write-1-")
        with pytest.raises(errors.CorruptLog, match="had been synced"):
            cluster.start(1)


def test_idle_member_persists_its_log_high_water_mark(tmp_path):
    def mark():
        return struct.unpack_from("<Q", (tmp_path / "1" / "reached").read_bytes(), 40)[0]

    with faults("hold_unsynced"), LocalCluster(1, directory=tmp_path, config=CONFIG) as cluster:
        Load(cluster).write(3)
        written = len(damage.batches(damage.newest_segment(tmp_path / "1").read_bytes()))
        wait_until(lambda: mark() >= written)


@contextlib.contextmanager
def faults(specification):
    file_faults.configure(specification)
    try:
        yield
    finally:
        file_faults.clear()


@pytest.mark.parametrize("is_cut_in_zeros", [False, True])
def test_truncated_segment_is_reported_with_its_file_name(tmp_path, caplog, is_cut_in_zeros):
    with loaded(tmp_path, size=1) as (cluster, load):
        cluster.stop(1)
        path = damage.newest_segment(tmp_path / "1")
        os.truncate(path, 1 << 20 if is_cut_in_zeros else damage.start_of_batch(path, b"write-8-"))
        result = CliRunner().invoke(log_command, ["verify", str(tmp_path / "1")])
        assert result.exit_code == 3
        assert (
            f"{path.name}, offset {path.stat().st_size}: damaged: the file is shorter than its header" in result.stdout
        )
        if is_cut_in_zeros:
            cluster.start(1)
            assert f"{path} is damaged: the file is shorter than its header says" in caplog.text
        else:
            with pytest.raises(errors.CorruptLog, match=rf"{path.name} .* shorter than its header.*`tenure recover`"):
                cluster.start(1)
            recover_alone(cluster, tmp_path / "1")
        assert load.found_on(1) == (9 if is_cut_in_zeros else 8)


@pytest.mark.parametrize("tool", ["verify", "dump"])
def test_log_commands_detect_missing_synced_tail(tmp_path, tool):
    with loaded(tmp_path, size=1) as (cluster, _):
        cluster.stop(1)
        damage.zero_from(tmp_path / "1", b"write-8-")
        result = CliRunner().invoke(log_command, [tool, str(tmp_path / "1")])
        assert result.exit_code == 3
        assert "damaged: the log ends there, but later writes had been synced" in result.output


@pytest.mark.parametrize(
    ("kind", "harmed", "kept", "sentence"),
    [
        ("store", 1, 9, "Lost: no entry"),
        ("store", 7, 7, "Lost: the entries"),
        ("groups", 1, 9, "Group 2: Intact"),
        ("groups", 7, 7, "Lost: the entries"),
        ("class", 1, 9, "Lost: no entry"),
        ("class", 7, 9, "Lost: no entry"),  # the snapshot taken at shutdown has every write
    ],
)
def test_recover_salvages_intact_data_of_a_single_member(tmp_path, kind, harmed, kept, sentence):
    with loaded(tmp_path, kind, size=1) as (cluster, load):
        cluster.stop(1)
        directory = tmp_path / "1"
        path = damage.flip_in(directory, text_of(harmed).encode())
        content = path.read_bytes()
        with pytest.raises(errors.CorruptLog, match="tenure recover"):
            cluster.start(1)
        arguments = [str(directory), "--address", cluster.addresses[1], "--json"]
        asked = CliRunner().invoke(recover_command, arguments, input="no\n")
        assert asked.exit_code == 2
        assert f"{path} is damaged" in asked.stderr
        assert sentence in asked.stderr.partition("To continue")[0]
        done = CliRunner().invoke(recover_command, [*arguments, UNDERSTOOD])
        made = json.loads(done.stdout)
        assert sentence in done.stderr
        assert sentence in " ".join(made["damage"])
        assert (directory / "before-recovery" / path.name).read_bytes() == content
        for _ in range(2):
            cluster.start(1, cluster_id=made["cluster"])
            assert load.found_on(1) == kept
            cluster.stop(1)


def test_recovery_still_skips_a_failed_command(tmp_path):
    with LocalCluster(1, directory=tmp_path, **KINDS["class"]) as cluster:
        load = Load(cluster)
        with pytest.raises(errors.CommandFailed):
            cluster.replicas[1].call(Notes.note, "")
        load.write(1)
        cluster.kill(1)
        for path in (tmp_path / "1").glob("snap-*"):
            path.unlink()  # a rollback may have created a snapshot
        made = recovery.recover(tmp_path / "1", 1, cluster.addresses[1])
        cluster.start(1, cluster_id=made.cluster_id)
        assert load.found_on(1) == load.count


def test_opening_class_directory_as_store_does_not_report_corruption(tmp_path):
    with loaded(tmp_path, "class", size=1) as (cluster, load):
        cluster.stop(1)
        with pytest.raises(errors.CorruptLog, match=r"is intact.*Replicated") as caught:
            cluster.start(1, state_machine=KeyValueMachine())
        assert "damaged" not in str(caught.value).replace(str(tmp_path), "")
        assert "empty" not in str(caught.value)
        cluster.start(1)
        assert load.found_on(1) == load.count


@pytest.mark.parametrize("is_damaged", [False, True])
def test_large_snapshot_of_a_class_is_read_to_its_end_before_it_is_called_intact(tmp_path, is_damaged):
    """The store rejects the first chunk, but only the last one has the checksum."""
    with loaded(tmp_path, "class", size=1) as (cluster, _):
        for _ in range(2):
            for number in range(8):
                cluster.replicas[1].call(Notes.note, str(number) * 500_000)
            cluster.engines[1].take_snapshot()
        cluster.stop(1)
        if is_damaged:
            flip_all(tmp_path / "1", "snap-*")
        with pytest.raises(errors.CorruptLog) as caught:
            cluster.start(1, state_machine=KeyValueMachine())
        assert ("Replicated" in str(caught.value)) != is_damaged


def test_an_unreadable_newest_snapshot_is_skipped(tmp_path):
    with loaded(tmp_path, size=1) as (cluster, load):
        cluster.stop(1)
        newest = max((tmp_path / "1").glob("snap-*"))
        newest.unlink()
        newest.mkdir()  # open() succeeds, but every read fails
        assert cluster.start(1).status().counters["snapshots_damaged"] == 1
        assert load.found_on(1) == load.count


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_backup_replaces_a_damaged_snapshot(tmp_path, kind, is_gone):
    with loaded(tmp_path, kind, size=1) as (cluster, load):
        load.snapshot()
        newest = max((tmp_path / "1").glob("snap-*"))
        if is_gone:
            newest.unlink()
        else:
            flip_all(newest.parent, newest.name)
        restart_from_backup(cluster, tmp_path)
        assert load.found_on(1) == load.count


def test_a_backup_through_a_shared_store_replaces_a_damaged_snapshot(tmp_path):
    with tenure.open(tmp_path / "data", shared=True, config=CONFIG) as store:
        store["key"] = b"value"
        store.engine.take_snapshot()
        flip_all(tmp_path / "data", "snap-*")
        with (tmp_path / "backup").open("wb") as file:
            backup.Backup(store.engine, HANG_S, store).write(file)
    backup.restore(tmp_path / "backup", tmp_path / "restored", cluster=None, member_id=1, voters=[1])
    with tenure.open(tmp_path / "restored", config=CONFIG) as store:
        assert store["key"] == b"value"


def test_follower_stops_and_keeps_its_data_if_leader_lacks_committed_writes(tmp_path):
    """The leader silently loses its log tail, and the lagging member then re-elects it."""
    with loaded(tmp_path) as (cluster, load):
        cluster.stop(3)
        for _ in range(6):
            load.write(1, 1)
            assert load.found_on(2) == load.count  # so that each commit index arrives separately
        cluster.stop_all(graceful=False)
        lose_unnoticed(tmp_path / "1", b"write-10-")
        for id in (1, 3):
            cluster.start(id)
        cluster.elect(1)
        intact = cluster.start(2)
        wait_until(lambda: intact.state is State.FAILED)
        with pytest.raises(errors.MemberFailed, match="the better copy: keep it") as caught:
            load.found_on(2)
        assert caught.value.cause == "leader_lacks_writes"
        cluster.stop_all()
        with pytest.raises(errors.MemberFailed, match="the better copy"):
            cluster.start(2)
        made = recovery.recover(tmp_path / "2", 2, cluster.addresses[2])
        cluster.start(2, cluster_id=made.cluster_id, members={2: cluster.addresses[2]})
        assert load.found_on(2) == load.count


def test_follower_answers_no_read_for_a_leader_that_lacks_committed_writes(tmp_path):
    """The read's index reveals the loss before any append does."""
    with Network() as network, LocalCluster(3, directory=tmp_path, config=CONFIG, network=network) as cluster:
        load = Load(cluster)
        cluster.converge()
        cluster.stop(3)
        for _ in range(12):
            load.write(1, 1)
            assert load.found_on(2) == load.count
        cluster.stop_all(graceful=False)
        lose_unnoticed(tmp_path / "1", b"write-2-")
        for id in (1, 3):
            cluster.start(id)
            FrameTap(network.directions[id, 2]).drop("MsgApp")
        cluster.elect(1)
        with pytest.raises(errors.MemberFailed, match="the better copy"):
            cluster.start(2).linearizable_read()


def test_a_failed_sync_is_reported_with_its_file_and_errno(tmp_path, caplog):
    with LocalCluster(1, directory=tmp_path, config=CONFIG) as cluster, faults("fail_sync=1+:EIO"):
        with contextlib.suppress(errors.OutcomeUnknown, errors.MemberFailed):
            cluster.stores[1]["key"] = b"value"
        wait_until(lambda: "has failed" in caplog.text)
        with pytest.raises(errors.MemberFailed) as caught:
            cluster.stores[1]["key"] = b"value"
        for said in (str(caught.value), caplog.text):
            assert f"({tmp_path}/1/" in said
            assert f"{os.strerror(errno.EIO)}, errno {errno.EIO})" in said
