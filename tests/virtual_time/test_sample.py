"""A fixed sample of the searches. `make virtual-time` runs them at full length."""

import pytest
from tests.virtual_time.cases import Case
from tests.virtual_time.searches import run_cases, run_series
from tests.virtual_time.summary import Summary

SAMPLE_PARTS = 10  # so that no test takes long
STEPS_PER_SERIES = 2


def expect_no_failure(results):
    summary = Summary()
    for result in results:
        summary.add(result)
    if summary.failed_runs:
        pytest.fail(summary.describe_failures(), pytrace=False)
    return summary


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("first_seed", range(0, 30, 5))
def test_random_workloads_and_faults(simulation, first_seed):
    cases = [Case("random", seed) for seed in range(first_seed, first_seed + 5)]
    counts = expect_no_failure(run_cases([simulation], cases)).counts
    assert counts["faults"] > 10
    assert counts["calls that succeeded"] > 1000


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("first_seed", range(0, 15, 5))
def test_random_workloads_and_shortages(simulation, first_seed):
    """The general search seldom strikes the few allocations of a background task."""
    shortages = "fail_allocations,use_up_descriptors,use_up_threads"
    cases = [Case("random", seed, only=shortages) for seed in range(first_seed, first_seed + 5)]
    assert expect_no_failure(run_cases([simulation], cases)).counts["faults"] > 10


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("first_seed", range(0, 60, 20))
def test_histories_of_lost_disks(simulation, first_seed):
    cases = [Case("replacements", seed) for seed in range(first_seed, first_seed + 20)]
    assert expect_no_failure(run_cases([simulation], cases)).counts["replacements begun"] > 5


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seeds", [range(2, 3), *(range(first, 100, 10) for first in range(3))], ids=str)
def test_bank_over_connections_survives_a_fault_at_a_step_of_its_commit(simulation, seeds):
    counts = expect_no_failure(run_cases([simulation], [Case("commits", seed) for seed in seeds])).counts
    assert counts["faults"] >= len(seeds) < counts["transfers over groups"]


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seeds", [range(1), range(1, 20), range(20, 40)], ids=str)
def test_bystanders_are_as_fast_beside_contenders_as_alone(simulation, seeds):
    counts = expect_no_failure(run_cases([simulation], [Case("bystanders", seed) for seed in seeds])).counts
    assert counts["bystanders timed"] > len(seeds) / 2


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seeds", [range(3, 4), range(4, 12), range(12, 20)], ids=str)
def test_mirrors_and_settings_follow_groups_through_failovers_and_restores(simulation, seeds):
    counts = expect_no_failure(run_cases([simulation], [Case("mirrors", seed) for seed in seeds])).counts
    assert min(counts["restores"], counts["changes mirrored"], counts["mirrors compared"]) > 0


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seeds", [range(1), range(1, 20)], ids=str)
def test_reads_from_a_clients_memory_are_never_stale(simulation, seeds):
    counts = expect_no_failure(run_cases([simulation], [Case("leases", seed) for seed in seeds])).counts
    assert min(counts["reads from a client's memory"], counts["changes watched"]) > 0


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seeds", [range(1, 2), range(2, 20)], ids=str)
def test_readers_over_connections_see_one_state_with_or_without_their_pins(simulation, seeds):
    counts = expect_no_failure(run_cases([simulation], [Case("pins", seed) for seed in seeds])).counts
    assert min(counts["readers checked"], counts["pins dropped early"]) > 0


def test_undone_deployment_keeps_what_callers_were_told(simulation):
    assert expect_no_failure(run_cases([simulation], [Case("deployments", 1)])).counts["calls that succeeded"] >= 5


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("part", range(SAMPLE_PARTS))
def test_some_steps_of_every_procedure_with_every_fault(simulation, part):
    results = []
    for series in simulation.list_series()[part::SAMPLE_PARTS]:
        results += run_series([simulation], Case("steps", series=series), STEPS_PER_SERIES)
    assert expect_no_failure(results).counts["faults"] > 10


# Each of these series has found a bug at only one or two of its steps. Any change to the code can move those steps.
@pytest.mark.long
@pytest.mark.parametrize(
    "series",
    [
        "found-open-1/allocation",  # a leader that had once lacked memory refused every write
        "found-open-2/kill",  # a founder that crashed before storing its first entry seemed to have lost its disk
        "found-open-2/disk_error",  # the same, if that write failed
    ],
)
def test_every_step(simulation, series):
    summary = expect_no_failure(run_series([simulation], Case("steps", series=series)))
    assert summary.counts["faults"] == summary.runs - 1 > 50
