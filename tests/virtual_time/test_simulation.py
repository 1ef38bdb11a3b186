"""The simulation is deterministic, replays its failures anywhere, and explains what it cannot do."""

import dataclasses
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig

import pytest
from tests.harness.tree import ROOT
from tests.virtual_time import requirements
from tests.virtual_time.cases import COMMAND, Case
from tests.virtual_time.compiling import compile_library
from tests.virtual_time.searches import choose_steps, run_series
from tests.virtual_time.simulation import Simulation, installed_package
from tests.virtual_time.summary import explain

pytestmark = pytest.mark.long  # these check the simulation, and not the store

CASES = [Case("random", 1), Case("replacements", 1), Case("steps", series="install_snapshot-open-3/power_cut", step=20)]


def test_library_compiles_without_warnings(can_simulate, tmp_path):
    compile_library(tmp_path / "simulation.so", "-Werror")


def test_same_case_gives_same_hashes_and_trace_whatever_ran_before(simulation):
    first = [simulation.run(case) for case in CASES]
    with Simulation() as other:
        second = [other.run(case) for case in reversed(CASES)]
    for one, again in zip(first, reversed(second), strict=True):
        assert one.hashes
        assert (one.hashes, one.trace) == (again.hashes, again.trace)


def test_other_seed_gives_other_hashes(simulation):
    hashes = [simulation.run(Case("steps", seed, "found-open-3/kill")).hashes.split("-") for seed in range(3)]
    schedules, data = zip(*hashes, strict=True)
    assert len(set(schedules)) == len(set(data)) == 3


def test_fault_strikes_at_every_counted_step_and_runs_are_alike_until_then(simulation):
    counting, *results = run_series([simulation], Case("steps", series="take_snapshot-open-1/disk_error"))
    assert len(results) == counting.steps > 5
    for result in results:
        before_fault, mark, _ = result.trace.partition("THE FAULT STRIKES")
        assert mark
        assert counting.trace.startswith(before_fault.rpartition("\n")[0])
    beyond = simulation.run(dataclasses.replace(counting.case, step=counting.steps + 1))
    assert beyond.hashes == counting.hashes


def test_power_cut_loses_what_was_not_synced(simulation):
    """A power cut may also spare the data, so several seeds are tried."""
    cases = [Case("steps", seed, "restart-open-1/kill", plant="never_sync") for seed in range(20)]
    assert any(simulation.run(case).violations for case in cases)


def test_printed_command_replays_failure_in_checkout_at_another_path(simulation, tmp_path):
    failure = simulation.run(Case("steps", 3, "restart-open-3/power_cut", 10, plant="drop_writes"))
    command = explain(failure).rpartition(COMMAND)[2]
    checkout = tmp_path / "a checkout with a much longer path"
    for folder in ("tests/virtual_time", "tests/harness"):
        shutil.copytree(ROOT / folder, checkout / folder)
    shutil.copytree(installed_package(), checkout / "src/tenure")
    replay = subprocess.run(
        [sys.executable, "-m", "tests.virtual_time", *shlex.split(command)],
        cwd=checkout,
        env=os.environ | {"PYTHONPATH": str(checkout / "src"), "ONE_MORE_VARIABLE": "x" * 1000},
        capture_output=True,
        text=True,
        check=False,
    )
    assert replay.returncode == 1, replay.stderr
    assert f"{failure.trace}\nhashes {failure.hashes}" in replay.stdout
    assert "FAILED: an acknowledged write is lost" in replay.stdout


@pytest.mark.parametrize(
    ("bug", "reason"),
    [
        ("call_select", "select is not simulated"),
        ("read_a_real_pipe", "read is not simulated"),
        ("wait_for_a_file_lock", "flock is not simulated"),
        ("wait_for_a_signal", "pause is not simulated"),
        ("follow_a_null_pointer", "the process crashed with SIGSEGV"),
    ],
)
def test_run_that_cannot_continue_names_the_reason_instead_of_hanging(simulation, bug, reason):
    result = simulation.run(Case("random", plant=bug))
    assert [str(violation) for violation in result.violations] == [f"the run was aborted: {reason}"]


def test_call_that_does_not_wait_is_not_taken_for_a_blocking_one(simulation):
    assert not simulation.run(Case("replacements", plant="check_a_real_pipe_without_waiting", faults="none")).violations


def test_misspelt_name_fails_the_run(simulation):
    [violation] = simulation.run(Case("random", only="open,Lokcs")).violations
    assert "--only does not know ['Lokcs']" in violation.details


def test_sample_spreads_over_all_steps():
    assert list(choose_steps(3, sample=5)) == list(choose_steps(3, sample=None)) == [1, 2, 3]
    assert choose_steps(100, sample=4) == [13, 38, 63, 88]


@pytest.mark.parametrize(
    ("module", "function", "result", "need"),
    [
        (platform, "machine", "aarch64", "Linux on x86-64"),
        (platform, "libc_ver", ("", ""), "glibc 2.32 or later"),
        (platform, "libc_ver", ("glibc", "2.28"), "glibc 2.32 or later"),
        (sysconfig, "get_config_var", 1, "a Python with the GIL"),
        (requirements, "is_sanitized", True, "a build without sanitizers"),
    ],
)
def test_unsuitable_platform_is_named(can_simulate, monkeypatch, module, function, result, need):
    monkeypatch.setattr(module, function, lambda *arguments: result)
    assert requirements.missing_requirement() == need


def test_tests_skip_without_user_namespaces_even_in_strict_mode(can_simulate, tmp_path):
    unshare = tmp_path / "unshare"
    unshare.write_text("#!/bin/sh\necho 'unshare failed: Operation not permitted' >&2\nexit 1\n")
    unshare.chmod(0o755)
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "tests/virtual_time/test_sample.py"],
        cwd=ROOT,
        env=os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "STRICT_TESTS": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert run.returncode == 0, run.stdout
    assert "the simulation in virtual time needs user namespaces" in run.stdout
    assert " passed" not in run.stdout
