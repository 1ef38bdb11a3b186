"""Benchmark components: percentiles, remote objects, the baseline cluster and load generators."""

import os
import threading
import time
from array import array
from pathlib import Path

import pytest

from tenure._bench import placement, plots
from tenure._bench.load import Commands, apply_all, evaluated
from tenure._bench.processes import Remote, RemoteFailure
from tenure._bench.results import Finding, Goal, Shape, finding_from_rounds
from tenure._bench.rounds import P50, P99, Series, percentile_findings
from tenure._bench.skeleton import READ, SkeletonHost
from tenure._bench.skeleton_cluster import BareCluster
from tenure._bench.timing import Rounds, alternating_rounds, median_round, percentile, processor_seconds, summarize
from tenure._store.machine import KeyValueMachine


@pytest.mark.parametrize(
    ("fraction", "expected"), [(0.0, 1), (0.1, 1), (0.11, 2), (0.5, 5), (0.9, 9), (0.99, 10), (1, 10)]
)
def test_percentile_returns_a_sample_without_interpolating(fraction, expected):
    assert percentile(range(1, 11), fraction) == expected


def test_summarize_accepts_unsorted_values():
    summary = summarize([5, 1, 3])
    assert (summary.n, summary.min, summary.p50, summary.max) == (3, 1, 3, 5)


def test_goal_can_bound_either_the_ratio_or_the_value():
    finding = Finding("x", 3.0, "us", reference=2.0, goal=Goal("ratio", "<=", 1.3), floor=Goal("value", ">=", 3.0))
    assert (finding.ratio, finding.met, finding.floor_met) == (1.5, False, True)
    with pytest.raises(ValueError, match="no ratio"):
        _ = Finding("x", 3.0, "us", goal=Goal("ratio", "<=", 1.3)).met


def test_slowdown_midway_does_not_change_the_ratio():
    finding = finding_from_rounds("x", "us", [(2.0, 1.0), (2.0, 1.0), (8.0, 4.0), (8.0, 4.0), (8.0, 1.0)], "y")
    assert (finding.value, finding.reference, finding.ratio) == (8.0, 4.0, 2.0)
    assert finding.turns == (2.0, 2.0, 2.0, 2.0, 8.0)


@pytest.mark.parametrize(
    ("rounds", "shown"),
    [
        ([(3, 2)], (3, 2)),
        ([(10, 1), (20, 40), (90, 30)], (90, 30)),  # the two medians would be 20 and 30
        ([(4, 1), (2, 1)], (4, 1)),
        ([(2, 1), (4, 1)], (2, 1)),
        ([(9, 1), (6, 2), (1, 1), (8, 4)], (6, 2)),
        ([(9, 1), (8, 4), (1, 1), (6, 2)], (8, 4)),
    ],
)
def test_median_round_picks_the_median_ratio_and_prefers_the_earlier_round(rounds, shown):
    assert median_round(rounds) == shown
    assert median_round(pair[::-1] for pair in rounds) == shown[::-1]


def test_lease_and_read_index_always_get_the_same_plot_colours():
    for names in (["lease read", "ReadIndex"], ["ReadIndex", "a", "b", "c", "d", "durable write", "lease read"]):
        colours = {shape.name: colour for shape, colour in plots.assign_colours([Shape(name, [1]) for name in names])}
        assert (colours.pop("lease read"), colours.pop("ReadIndex")) == (plots.LEASE, plots.READ_INDEX)
        assert not {plots.LEASE, plots.READ_INDEX} & set(colours.values())


def test_candidates_swap_order_in_each_round():
    calls: list[str] = []

    def called(name: str) -> int:
        calls.append(name)
        return len(calls)

    assert list(alternating_rounds(3, 60.0, lambda: called("ours"), lambda: called("theirs"))) == [
        (2, 1),
        (3, 4),
        (6, 5),
    ]
    assert calls == ["theirs", "ours", "ours", "theirs", "theirs", "ours"]
    assert len(list(alternating_rounds(3, -1.0, lambda: 0, lambda: 0))) == 1  # time limit exceeded


def test_cpu_time_includes_every_thread():
    def compute() -> None:
        end = time.thread_time() + 0.2
        while time.thread_time() < end:
            pass

    before = processor_seconds([os.getpid()])
    threads = [threading.Thread(target=compute) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert 0.35 < processor_seconds([os.getpid()]) - before < 1.0


def test_remote_object_remains_usable_after_an_exception():
    remote = Remote("thing", dict, {"a": 1})
    try:
        assert remote.call("get", "a") == 1
        with pytest.raises(RemoteFailure, match="AttributeError"):
            remote.call("no_such_method")
        assert remote.call("get", "b") is None
    finally:
        remote.close()


@pytest.mark.parametrize("late", [b"late", b"\xff"], ids=["result", "exception"])
def test_late_reply_is_not_mistaken_for_the_next_reply(tmp_path, late):
    os.mkfifo(pipe := tmp_path / "pipe")
    remote = Remote("thing", type(pipe), pipe)
    try:
        assert remote.call("exists")
        with pytest.raises(TimeoutError, match="thing: no answer"):
            remote.call("read_text", "ascii", timeout_s=0.01)
        pipe.write_bytes(late)
        assert remote.call("is_fifo") is True
        assert remote.call("is_dir") is False
    finally:
        remote.close()


def test_factory_exception_is_reported():
    remote = Remote("thing", int, "no number")
    try:
        with pytest.raises(RemoteFailure, match="ValueError"):
            remote.call("bit_length")
    finally:
        remote.close()


def test_leader_gets_a_dedicated_core_when_there_are_several():
    assert placement.separate_cores([3, 5, 8], 3).cores == ({3}, {5}, {8})
    assert placement.separate_cores([3, 5], 3).cores == ({3}, {5}, {5})
    assert placement.separate_cores([3], 3).cores == ({3}, {3}, {3})
    assert placement.single_core([3, 5], 3).cores == ({3}, {3}, {3})
    assert placement.any_core([3, 5], 3).cores == ({3, 5}, {3, 5}, {3, 5})


def test_placement_sets_the_cpu_affinity_of_every_thread(bare):
    cores = placement.available_cores()
    try:
        placement.separate_cores(cores, 3).apply(bare.processes)
        for process, expected in zip(bare.processes, placement.separate_cores(cores, 3).cores, strict=True):
            threads = [int(thread.name) for thread in Path(f"/proc/{process}/task").iterdir()]
            assert len(threads) >= 2
            assert all(os.sched_getaffinity(thread) == expected for thread in threads)
    finally:
        placement.any_core(cores, 3).apply(bare.processes)


@pytest.fixture(scope="module")
def bare(tmp_path_factory):
    cluster = BareCluster(tmp_path_factory.mktemp("bare"), 64)
    yield cluster
    cluster.close()


def test_bare_cluster_returns_one_timing_per_operation(bare):
    reads, writes = bare.reads(50), bare.writes(10)
    assert len(reads) == 50
    assert len(writes) == 10
    assert all(0 < value < 5e9 for value in [*reads, *writes])


def test_bare_cluster_write_is_slower_than_its_read(bare):
    assert min(bare.writes(50)) > min(bare.reads(50))  # medians are too sensitive to load


def test_bare_cluster_read_fails_without_followers(tmp_path):
    cluster = BareCluster(tmp_path, 64)
    try:
        cluster.reads(1)
        for follower in cluster.members[1:]:
            follower.close()
        with pytest.raises(RemoteFailure):
            cluster.reads(1)
    finally:
        cluster.members = cluster.members[:1]
        cluster.close()


def test_skeleton_host_rejects_invalid_arguments():
    with pytest.raises(ValueError, match="peers"):
        SkeletonHost([], -1, 1024, 128, 128)
    with pytest.raises(ValueError, match="frame"):
        SkeletonHost([(-1, -1)], -1, 1024, 8, 128)
    with pytest.raises(OSError, match="watched"):
        SkeletonHost([(-1, -1)], -1, 1024, 128, 128)


def test_skeleton_host_measure_raises_before_start():
    reading, writing = os.pipe()
    try:
        host = SkeletonHost([(writing, reading)], -1, 1024, 128, 128)
        with pytest.raises(ValueError, match="is not running"):
            host.measure(READ, 1)
        host.close()
    finally:
        os.close(reading)
        os.close(writing)


@pytest.mark.parametrize("count", [1, 1000, 4097])
def test_distinct_commands_have_distinct_keys(count):
    machine = KeyValueMachine()
    assert apply_all(machine, evaluated(count, value_bytes=8, key_space=count + 3, distinct=True)) > 0
    assert machine.count() == count


def p50_and_p99(ours, theirs):
    return percentile_findings(Series("x", "reads", placement.any_core([0], 3), "", (P50, P99)), ours, theirs)


def test_one_stall_per_short_round_does_not_inflate_p99():
    rounds = Rounds()
    for turn in range(20):
        rounds.add(array("q", [400 + turn] * 98 + [12_000 if turn < 12 else 500]))
    p50, p99 = p50_and_p99(rounds, rounds)
    assert (p50.value, p99.value) == (0.409, 0.5)


def test_speed_change_within_one_round_does_not_change_the_ratio():
    ours, theirs = Rounds(), Rounds()
    for own, reference in [(48, 40), (48, 40), (96, 40), (96, 80), (96, 80)]:
        ours.add(array("q", [own] * 100))
        theirs.add(array("q", [reference] * 100))
    p50, p99 = p50_and_p99(ours, theirs)
    assert (p50.value, p50.reference, p50.turns) == (0.096, 0.08, (1.2, 1.2, 2.4, 1.2, 1.2))
    assert p99.turns == ()


def test_generated_commands_are_determined_by_the_seed():
    def hash_of(seed):
        machine = KeyValueMachine()
        apply_all(machine, evaluated(100, value_bytes=8, key_space=1000, seed=seed))
        return machine.state_hash

    assert hash_of(1) == hash_of(1) != hash_of(2)


def test_more_distinct_keys_than_the_key_space_is_rejected():
    with pytest.raises(ValueError, match="fewer keys"):
        Commands(11, value_bytes=1, key_space=10, distinct=True)


@pytest.mark.parametrize(
    ("count", "named"),
    [(1, ["p50"]), (999, ["p50"]), (1000, ["p50", "p99"]), (9999, ["p50", "p99"]), (10_000, ["p50", "p99", "p99.9"])],
)
def test_plot_marks_a_percentile_only_with_ten_samples_above_it(count, named):
    timings = range(1, count + 1)
    assert [name for name, _ in plots.marks(timings)] == named
    assert plots.tail_points(timings)[-1][1] in ([1] if count == 1 else range(count - 13, count - 8))
