"""Custom state machines across restarts: failing commands left in the log, and members that join later."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_port
from tests.harness.timing import FAILOVER, SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._host.python.host_core import STEP_DOWN
from tenure._storage.directory import identity_of
from tenure._storage.snapshot_file import SnapshotFolder
from tenure.engine import Change, MemberChange, State
from tenure.engine._directory.recovery import recover
from tenure.errors import CommandFailed, MemberFailed, Overloaded, StateDiverged

from .ledger import GatedLedger, Ledger, PlainLedger
from .ledger_clusters import counters, restart, same_everywhere

ERRORS = {kind.__name__: kind for kind in (KeyError, MemoryError, RecursionError, ModuleNotFoundError, PermissionError)}


class Stuck(Ledger):
    """`raise KIND` changes the state, waits for `gate`, and raises."""

    def __init__(self):
        super().__init__()
        self.gate, self.is_moody = threading.Event(), False
        self.gate.set()

    def on_raise(self, kind):
        self.accounts["ada"] = "half"
        assert self.gate.wait(HANG_S)
        raise ERRORS[kind](kind)

    def on_add(self, name, amount):
        assert not self.is_moody
        return super().on_add(name, amount)


class Changed(Stuck):
    def on_later(self):
        pass


def stop_behind(cluster, *commands, graceful=False):
    """Stop all members with the commands committed but not yet applied or skipped. Return the first index."""
    leader = cluster.leading_engine()
    machine, before = cluster.machines[leader.member_id], leader.propose(b"add ada 0").index
    machine.gate.clear()
    with ThreadPoolExecutor(len(commands)) as pool:
        for number, command in enumerate(commands, 1):
            pool.submit(leader.propose, command)
            wait_until(lambda number=number: leader.status().commit_index == before + number)
        for engine in sorted(cluster.engines.values(), key=lambda engine: engine is leader):
            threading.Thread(target=engine.close, kwargs={"graceful": graceful, "timeout": 0.1}).start()
            wait_until(lambda engine=engine: engine._lifecycle.stopped)
        machine.gate.set()
    cluster.stop_all()
    return before + 1


def start_until_stopped(cluster):
    """Start the cluster and return a failed member's error."""
    cluster.config = FAILOVER
    cluster.start_all()
    stopped = wait_until(lambda: [one for one in cluster.engines.values() if one.state is State.FAILED], "it goes on")
    with pytest.raises(StateDiverged) as caught:
        stopped[0].propose(b"add ada 1")
    cluster.stop_all()
    return caught.value


@pytest.mark.parametrize("graceful", [False, True])
@pytest.mark.parametrize("size", [1, 3])
def test_unchanged_code_skips_pending_failing_commands_after_a_restart(clusters, caplog, size, graceful):
    cluster = clusters(size, machine=Stuck, config=SHORT_PROMISES)
    cluster.leading_engine().propose(b"add ada 5")
    index = stop_behind(cluster, b"raise KeyError", b"add ada 1", b"raise KeyError", graceful=graceful)
    cluster.start_all()
    cluster.elect(max(cluster.engines, key=lambda id: (cluster.engines[id].status().last_index, id)))  # one may lag
    assert same_everywhere(cluster) == {"ada": 6}
    assert State.FAILED not in [engine.state for engine in cluster.engines.values()]
    assert f"index {index} is skipped permanently" in caplog.text
    assert f"index {index + 2} is skipped permanently" in caplog.text


def test_failing_command_does_not_count_as_applied_because_a_new_term_was_stored(clusters):
    """The commit index is stored along with the term, and after a restart it counts as applied by a leader."""
    cluster = clusters(1, machine=Stuck, config=SHORT_PROMISES)
    engine, machine = cluster.leading_engine(), cluster.machines[1]
    before = engine.propose(b"add ada 5")
    machine.gate.clear()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(engine.propose, b"raise KeyError")
        wait_until(lambda: engine.status().commit_index > before.index)
        engine._core.call(STEP_DOWN, None, 0, -1)
        wait_until(lambda: cluster.campaign(1) or engine.status().commit_index > before.index + 1, "a new term")
        threading.Thread(target=engine.close, kwargs={"graceful": False}).start()
        wait_until(lambda: engine._lifecycle.stopped)
        machine.gate.set()
    restart(cluster)
    assert cluster.leading_engine().propose(b"add ada 1").value == b"6"


@pytest.mark.parametrize("is_recovered", [False, True])
def test_code_fingerprint_survives_log_compaction(clusters, is_recovered):
    cluster = clusters(1, machine=Stuck, config=SHORT_PROMISES)
    for _ in range(3):
        cluster.leading_engine().propose(b"add ada 1")
        cluster.leading_engine().take_snapshot()
    stop_behind(cluster, b"raise KeyError")
    name = recover(cluster.directory / "1", 1, cluster.addresses[1]).cluster_id if is_recovered else CLUSTER_ID
    cluster.start(1, cluster_id=name)
    assert cluster.leading_engine().status().first_index > 2
    assert same_everywhere(cluster) == {"ada": 3}


def test_snapshot_transfer_includes_the_code_fingerprint(clusters):
    cluster = clusters(3, machine=Stuck, config=replace(SHORT_PROMISES, snapshot_every=5))
    leader = cluster.leading_engine()
    cluster.stop(3)
    wait_until(lambda: leader.propose(b"add ada 0") and leader.status().first_index > 10)
    cluster.start(3).linearizable_read()
    assert counters(cluster.engines[3])["snapshots_installed"]
    cluster.stop(2)  # so that the next commands are committed only once member 3 has them
    stop_behind(cluster, b"raise KeyError")
    cluster.start(2), cluster.start(3)
    cluster.elect(3)
    assert cluster.engines[3].propose(b"add ada 1").value == b"1"


@pytest.mark.parametrize("kind", sorted(ERRORS)[1:])
def test_command_failing_with_an_environment_error_is_not_skipped(clusters, kind):
    cluster = clusters(1, machine=Stuck)
    index = stop_behind(cluster, f"raise {kind}".encode())
    assert start_until_stopped(cluster).index == index


def test_pending_failing_command_is_skipped_only_by_the_original_code(clusters):
    cluster = clusters(1, machine=Stuck)
    index = stop_behind(cluster, b"raise KeyError")
    cluster.machine = Changed
    assert start_until_stopped(cluster).index == index
    cluster.machine = Stuck
    cluster.start_all()
    assert same_everywhere(cluster) == {"ada": 0}


def moody():
    """Return a machine that fails although its code fingerprint is unchanged."""
    machine = Stuck()
    machine.is_moody = True
    return machine


@pytest.mark.parametrize("is_closed", [False, True])
def test_last_successful_index_is_persisted_on_close_and_when_idle(clusters, tmp_path, is_closed):
    cluster = clusters(1, machine=Stuck)
    index = cluster.leading_engine().propose(b"add ada 5").index
    directory = cluster.directory / "1"
    if not is_closed:
        wait_until(lambda: cluster.engines[1]._runner._history._saved_applied_index == index)
        shutil.copytree(directory, tmp_path / "killed")
    cluster.stop_all()
    if not is_closed:
        shutil.rmtree(directory)
        (tmp_path / "killed").rename(directory)
    cluster.machine = moody
    assert start_until_stopped(cluster).index == index


@pytest.mark.parametrize("size", [1, 3])
def test_skip_index_suggested_by_the_error_recovers_the_group(clusters, caplog, size):
    cluster = clusters(size, machine=Stuck, config=SHORT_PROMISES)
    cluster.leading_engine().propose(b"add ada 5")
    index = stop_behind(cluster, b"raise KeyError", b"add ada 1", b"raise MemoryError")
    cluster.machine = Changed
    limit = int(str(start_until_stopped(cluster)).partition("skip_failing_up_to=")[2].partition(".")[0])
    cluster.config = replace(SHORT_PROMISES, skip_failing_up_to=limit)
    restart(cluster)
    assert same_everywhere(cluster) == {"ada": 6}
    assert (
        f"index {index} is skipped permanently, as skip_failing_up_to allows; it may have been acknowledged"
        in caplog.text
    )
    cluster.config = SHORT_PROMISES
    restart(cluster)
    assert same_everywhere(cluster) == {"ada": 6}


def change_members(cluster, count):
    """Log `count` changes that leave the voters as they are, and stop all members."""
    leader = cluster.leading_engine()
    for id in range(11, 11 + count):
        leader.add_learner(id, f"127.0.0.1:{free_port()}")
    leader.propose(b"add bob 1")
    same_everywhere(cluster)
    cluster.stop_all()


class Strict(Ledger):
    def on_add(self, name, amount):
        assert name != "ada"
        return super().on_add(name, amount)


class PlainStrict(Strict, PlainLedger):
    pass


@pytest.mark.parametrize("changes", [1, 3])
@pytest.mark.parametrize("size", [1, 3])
def test_new_code_that_fails_before_changes_of_members_is_reported_and_can_be_skipped(clusters, size, changes):
    """Only a leader can decide about the command, so the election must not wait until the changes are applied."""
    cluster = clusters(size, machine=Ledger, config=SHORT_PROMISES)
    index = cluster.leading_engine().propose(b"add ada 5").index
    change_members(cluster, changes)
    cluster.machine = Strict
    assert start_until_stopped(cluster).index == index
    cluster.config = replace(FAILOVER, skip_failing_up_to=index)
    cluster.start_all()
    assert same_everywhere(cluster) == {"bob": 1}


@pytest.mark.parametrize("changes", [1, 3])
def test_new_code_without_snapshots_that_fails_before_changes_of_members_is_reported(clusters, changes):
    cluster = clusters(1, machine=PlainLedger, config=SHORT_PROMISES)
    index = cluster.leading_engine().propose(b"add ada 5").index
    change_members(cluster, changes)
    cluster.machine = PlainStrict
    assert start_until_stopped(cluster).index == index


def test_snapshot_does_not_include_changes_that_were_applied_early(clusters):
    """After a restart from that snapshot, the member would apply the changes a second time."""
    cluster = clusters(3, machine=Ledger, config=SHORT_PROMISES)
    cluster.leading_engine().add_learner(9, f"127.0.0.1:{free_port()}")
    index = cluster.leading_engine().propose(b"add ada 5").index
    change_members(cluster, 2)
    engine = cluster.start(1, state_machine=Strict())
    wait_until(lambda: 11 in engine.configuration().learners)
    engine.take_snapshot()
    cluster.stop(1)
    files = SnapshotFolder(cluster.directory / "1", identity_of(cluster.directory / "1")[0])
    snapshot, _ = files.read(0, *max(files.list(0)))
    assert (snapshot.index, snapshot.learners) == (index - 1, (9,))


class Blocking(Ledger):
    """`wait` waits for `gate`."""

    def __init__(self):
        super().__init__()
        self.gate = threading.Event()

    def on_wait(self):
        assert self.gate.wait(HANG_S)


class StrictWithoutWaiting(Strict):
    def on_wait(self):
        pass


def test_snapshot_keeps_a_joint_configuration_that_was_left_early(clusters):
    """The member restarts from that snapshot, and must then leave the joint configuration again."""
    cluster = clusters(3, machine=Blocking, config=replace(SHORT_PROMISES, apply_limit_s=HANG_S))
    leader = cluster.leading_engine()
    leader.propose(b"add bob 1")
    demotions = [MemberChange(Change.DEMOTE, id) for id in (2, 3)]
    with ThreadPoolExecutor(3) as pool:
        for call in (leader.propose, b"wait"), (leader.change_members, demotions), (leader.propose, b"add ada 5"):
            index = leader.status().last_index + 1
            pool.submit(*call)
            wait_until(lambda index=index: leader.status().last_index == index)
        for machine in cluster.machines.values():
            machine.gate.set()
    change_members(cluster, 1)
    for _ in range(2):
        engine = cluster.start(2, state_machine=StrictWithoutWaiting())
        wait_until(lambda engine=engine: engine.applied_index == index - 1 and not engine.configuration().joint)
        engine.take_snapshot()
        cluster.stop(2)
    files = SnapshotFolder(cluster.directory / "2", identity_of(cluster.directory / "2")[0])
    snapshot, _ = files.read(0, *max(files.list(0)))
    assert (snapshot.index, snapshot.voters, snapshot.outgoing) == (index - 1, (1,), (1, 2, 3))
    assert snapshot.auto_leave


def test_skip_failing_option_drops_commands_only_up_to_the_given_index(clusters):
    cluster = clusters(3, machine=Stuck, config=SHORT_PROMISES)
    first, second = (cluster.leading_engine().propose(b"add ada 5").index for _ in range(2))
    same_everywhere(cluster)
    cluster.stop_all()
    cluster.machine, cluster.config = moody, replace(FAILOVER, skip_failing_up_to=second)
    cluster.start_all()
    assert same_everywhere(cluster) == {}
    assert State.FAILED not in [engine.state for engine in cluster.engines.values()]

    cluster = clusters(1, machine=Stuck)
    first, second = (cluster.leading_engine().propose(b"add ada 5").index for _ in range(2))
    cluster.stop_all()
    cluster.machine, cluster.config = moody, replace(STABLE, skip_failing_up_to=first)
    engine = cluster.start(1)
    wait_until(lambda: engine.state is State.FAILED)
    assert counters(engine)["diverged_index"] == second


def test_skip_failing_option_works_for_batches_without_snapshots(clusters):
    class Batched(PlainLedger):
        max_batch = 10

    cluster = clusters(1, machine=Stuck)
    stop_behind(cluster, b"raise KeyError", b"add ada 1")
    cluster.machine = Batched
    engine = cluster.start(1)
    wait_until(lambda: engine.state is State.FAILED)
    with pytest.raises(MemberFailed, match=r"skip_failing_up_to=\d+"):
        engine.propose(b"add ada 1")
    cluster.config = replace(STABLE, skip_failing_up_to=engine.status().last_index)
    cluster.stop_all()
    engine = cluster.start(1)
    wait_until(lambda: engine.state is State.FAILED)  # it cannot roll back, so it stops once more
    restart(cluster)
    assert same_everywhere(cluster) == {"ada": 1}


# ------------------------------------------------------------------------------------------------------------ rollbacks


def test_command_failed_error_includes_the_cause_on_every_member(clusters):
    for engine in clusters(3, machine=Ledger).engines.values():
        with pytest.raises(CommandFailed, match=r"Ledger raised KeyError: 'ada'\. To reject a command, raise Refused"):
            engine.propose(b"break ada")


def test_only_repeated_slow_rollbacks_cause_commands_to_be_rejected(clusters):
    class Slow(GatedLedger):
        permits = threading.Semaphore(0)

        def on_wait(self):
            assert self.gate.wait(HANG_S)

        def restore(self, pieces):
            self.waiting.set()
            assert self.permits.acquire(timeout=HANG_S)
            Ledger.restore(self, pieces)

    cluster = clusters(3, machine=Slow, config=replace(STABLE, call_timeout_s=0.001))
    leader, machine = cluster.engines[1], cluster.machines[1]
    with ThreadPoolExecutor(4) as pool:

        def logged(command):
            before, outcome = counters(leader)["proposals"], pool.submit(leader.propose, command, timeout=HANG_S)
            wait_until(lambda: counters(leader)["proposals"] > before)
            return outcome

        leader.propose(b"add ada 1", timeout=HANG_S)
        machine.gate.clear()
        outcomes = [logged(command) for command in (b"wait", b"break ada", b"break ada")]
        machine.gate.set()
        assert machine.waiting.wait(HANG_S)
        outcomes.append(logged(b"add ada 1"))
        machine.waiting.clear()
        Slow.permits.release()
        assert machine.waiting.wait(HANG_S)
        for engine in cluster.engines.values():
            with pytest.raises(Overloaded, match="rolling back") as caught:
                engine.propose(b"add ada 100", timeout=HANG_S)
            assert caught.value.limit == "rollbacks"
        Slow.permits.release(10)
        assert outcomes[-1].result(HANG_S).value == b"2"
    assert leader.propose(b"add ada 1", timeout=HANG_S).value == b"3"


# ------------------------------------------------------------------------------------------------------ joining members


class Funded(Ledger):
    def __init__(self):
        super().__init__()
        self.accounts["bob"] = 9


def replace_disk(cluster, id):
    cluster.stop(id)
    shutil.rmtree(cluster.directory / str(id))
    engine = cluster.start(id)
    engine.linearizable_read()
    return engine


@pytest.mark.parametrize("commands", [0, 2])
def test_a_member_with_an_empty_log_starts_from_the_groups_state(clusters, commands):
    cluster = clusters(3, machine=Ledger, config=SHORT_PROMISES)
    for _ in range(commands):
        cluster.leading_engine().propose(b"add ada 1")
    assert not any(counters(engine)["snapshots"] for engine in cluster.engines.values()), "founders need none"
    cluster.machine = Funded
    replace_disk(cluster, 3)
    cluster.leading_engine().propose(b"add bob 1")
    expected = {"bob": 1} | ({"ada": commands} if commands else {})
    assert same_everywhere(cluster) == expected
    cluster.stop(3)
    cluster.start(3)
    assert same_everywhere(cluster) == expected


def test_member_can_join_and_restart_when_restore_rejects_the_empty_state(clusters):
    class Picky(Ledger):
        def restore(self, pieces):
            super().restore(pieces)
            assert self.accounts

    cluster = clusters(3, machine=Picky, config=SHORT_PROMISES)
    replace_disk(cluster, 3)
    cluster.leading_engine().propose(b"add ada 1")
    cluster.stop(3)
    cluster.start(3)
    assert same_everywhere(cluster) == {"ada": 1}


@pytest.mark.parametrize("why", ["switched off", "raises"])
def test_a_leader_without_a_snapshot_sends_its_log(clusters, why):
    cluster = clusters(3, machine=Ledger, config=replace(STABLE, snapshot_every=0 if why == "switched off" else 100))
    cluster.leading_engine().propose(b"add ada 1")
    cluster.machines[1].snapshot = lambda: 1 / 0
    assert not counters(replace_disk(cluster, 3))["snapshots_installed"]
    assert same_everywhere(cluster) == {"ada": 1}
