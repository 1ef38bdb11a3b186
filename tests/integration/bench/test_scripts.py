"""Everything in `benchmarks/` still runs. Only `make bench` checks speed."""

import json
import os
import re
import runpy
import shutil
import subprocess
import sys

import pytest
from tests.harness.compiled_sources import ROOT
from tests.harness.postgresql_server import programs
from tests.harness.processes import PACKAGES
from tests.harness.speed import fast_enough

pytestmark = [pytest.mark.undisturbed("a benchmark measures time"), pytest.mark.uninstrumented]

FOLDER = ROOT / "benchmarks"
NO_SCRIPTS = {"call_tables", "conftest", "deployments", "distributions", "observers", "options", "worker_pauses"}
SCRIPTS = sorted({path.stem for path in FOLDER.glob("*.py") if not path.stem.startswith("test_")} - NO_SCRIPTS)
# A pattern for the last result that each script prints.
ENDS = {
    "apply": r"get of one key, Python, ns +\d",
    "arguments": r"watch, open and close +\| +\d",
    "attached": r"holder killed, leader of three +\d",
    "awaited_writes": r"store.aio.set +[1-9].* redis.asyncio .* ratio \d",
    "backlogs": r"elections: \d",
    "cached": r'reads="everywhere" +\d',
    "calls": r"cached, a hit +\| +\d",
    "checker": r"very high: .* \d",
    "codec": r"append, 100 entries of 64 B +\d",
    "connect": r"against redis.asyncio +\d",
    "contention": r"debits on three groups: .* \d+ timed out",
    "django_cache": r"a URL of members +\d",
    "dynamodb": r"GetItem, one client +[1-9]",
    "failover": r"leading keeper killed +pause +1 +\d",
    "fence": r"compiled ratio +\d",
    "grants": r"slow holder: \d+ of [1-9]",
    "group_overhead": r"a snapshot with one get: .* times",
    "groups": r"GET: io_threads=2 / 0 +\d",
    "holds": r"ephemeral keys take \d+% of a core",
    "large_store": r"dict +\d",
    "limits": r"connect +always a new key +\+ *-?\d",
    "long_log": r"^(bounded|NOT as it should be)$",
    "machine_read": r"ratio +\d",
    "memory": r"bytes, process +\d",
    "postgresql": r"megabytes during 300 writes: \d",
    "read_mostly": r"a write every 60 s +\d",
    "replicated": r"64 callers: dispatch +[1-9]",
    "resp": r"lease hits [1-9]",
    "segments": r"60 KiB +\d",
    "service_calls": r"ephemeral keys: [1-9].* 0 changes watched",
    "signed_reads": r"GetItem a second: [1-9]",
    "snapshots": r"with dumps: p50 \d",
    "start": r"ratio +\d",
    "threads": r"a field of settings +\d",
    "transactions_over_groups": r"set_many in four groups +[1-9]",
    "wal": r"64 entries of 1 KiB +off +\d",
    "watches": r"a change reaches settings +\d",
    "web_service": r"get\(\) +[1-9]",
    "write_costs": r"zadd: restart, peak memory, MB +[1-9]",
}
NEEDS = {
    "awaited_writes": "redis-server",
    "django_cache": "redis-server",
    "dynamodb": "wrk",
    "groups": "redis-benchmark",
    "memory": "redis-server",
    "signed_reads": "wrk",
    "web_service": "wrk",
    "resp": "redis-benchmark",
}


def run(*arguments, cwd):
    # pytest-benchmark disables timing if it detects an xdist worker.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("name", SCRIPTS)
def test_each_benchmark_script_runs_in_quick_mode(name, tmp_path):
    if name in NEEDS and not shutil.which(NEEDS[name]):
        pytest.skip(f"needs {NEEDS[name]}")
    if name == "postgresql":
        programs()
    assert re.search(ENDS[name], run(FOLDER / f"{name}.py", "--quick", cwd=tmp_path), re.MULTILINE)


def test_replicated_benchmark_can_compare_against_another_build(tmp_path):
    """Compares against a release if `make mixed` has built one."""
    built = sorted((ROOT / "build/previous").glob(f"3dd9f532*-{sys.implementation.cache_tag}{sys.abiflags}/whole"))
    beside = built[0].with_name("src") if built else PACKAGES
    printed = run(FOLDER / "replicated.py", "--quick", "--beside", beside, cwd=tmp_path)
    assert re.search(r"100 entries: peak memory.* beside .* ratio \d", printed)
    assert re.search(r"64 callers, dataclasses: .* beside +[1-9]\d* us, ratio \d", printed)


def test_the_microbenchmarks_run_without_timing(tmp_path):
    printed = run("-m", "pytest", FOLDER, "--benchmark-disable", "-p", "no:cacheprovider", cwd=tmp_path)
    assert re.search(r"\b46 passed in\b", printed), printed


def test_the_microbenchmarks_print_reads_side_by_side_and_save_them(tmp_path):
    arguments = ["--benchmark-max-time=0.02", "--benchmark-json=reads.json", "-p", "no:cacheprovider"]
    printed = run("-m", "pytest", FOLDER / "test_cluster.py", FOLDER / "test_leases.py", *arguments, cwd=tmp_path)
    table = printed.partition("benchmark 'reads'")[2].partition("benchmark '")[0]
    cases = {one["name"]: one for one in json.loads((tmp_path / "reads.json").read_text())["benchmarks"]}
    saved = {name: case["stats"] for name, case in cases.items()}
    from_memory = ["test_lease_read", "test_get_on_the_leader", "test_get_with_max_age_on_a_follower"]
    from_memory += ["test_get_on_a_follower_with_a_grant", "test_get_of_lmdb"]
    from_memory += ["test_get_over_a_connection_with_read_mostly"]
    by_quorum = ["test_linearizable_read_by_read_index", "test_get_on_a_follower", "test_get_over_a_connection"]
    assert [name for name in (*from_memory, *by_quorum) if name not in table] == []
    assert max(saved[name]["min"] for name in from_memory) < min(saved[name]["min"] for name in by_quorum)
    assert (tmp_path / "reads.png").read_bytes().startswith(b"\x89PNG")
    assert 0 < cases["test_get_on_the_leader"]["extra_info"]["p50_ns"] < cases[by_quorum[0]]["extra_info"]["p50_ns"]
    saving = cases[by_quorum[0]]["extra_info"]
    assert 1 < saving["ratio_low"] <= saving["ratio"] <= saving["ratio_high"]
    assert re.search(r"ReadIndex takes [\d,.]+ times as long as a lease read \(95% confidence interval", printed)
    assert "The table's ratios differ, because" in printed
    assert ">1000" not in printed
    tables = printed[printed.rindex("\n", 0, printed.index(" benchmark '")) :]
    assert [line for line in tables.splitlines() if len(line) > 120] == []
    assert [name for name, stats in saved.items() if "data" in stats] == [], "the file would grow with the rounds"
    delayed = cases["test_delayed[Lua script-10ms-read_index]"]
    assert delayed["stats"]["iterations"] == 1
    assert delayed["extra_info"]["quorum_rounds_per_read"] > 0
    assert min(delayed["extra_info"]["p50_ns"], delayed["extra_info"]["round_trip_ns"]) > 20e6


def test_microbenchmarks_honour_column_and_save_data_options(tmp_path):
    arguments = ["--benchmark-columns=max", "--benchmark-save-data", "--benchmark-json=reads.json"]
    arguments += ["--benchmark-max-time=0.001", "-p", "no:cacheprovider"]
    printed = run("-m", "pytest", FOLDER / "test_fence.py", *arguments, cwd=tmp_path)
    assert re.search(r"^Name \(time in \w+\) +Max *$", printed, re.MULTILINE)
    stats = json.loads((tmp_path / "reads.json").read_text())["benchmarks"][0]["stats"]
    assert len(stats["data"]) == stats["rounds"]


@pytest.mark.figures
@pytest.mark.parametrize(
    ("name", "row", "bound"),
    [("fence", "Python ratio", 0.95), ("fence", "compiled ratio", 1.15), ("machine_read", "ratio", 2.0)],
)
def test_lease_check_cost_stays_close_to_its_baseline(name, row, bound, tmp_path):
    runs = (run(FOLDER / f"{name}.py", cwd=tmp_path) for _ in range(3))  # best of three, to reduce noise
    best = min(float(re.search(rf"^{row} +([\d.]+)", printed, re.MULTILINE)[1]) for printed in runs)
    fast_enough(best <= bound, f"the {row} is {best}, and the bound is {bound}")


def test_numpy_density_matches_the_pure_python_version():
    from tenure._bench import plots

    density = runpy.run_path(FOLDER / "distributions.py")["density"]
    timings = [101 + number**2 % 977 for number in range(2000)] + [54_321] * 300
    for ours, plain in zip(density(timings, 2, 5), plots.density(timings, 2, 5), strict=True):
        assert ours == pytest.approx(plain)


def test_density_plot_stays_within_the_sample_range():
    from tenure._bench import plots

    drawn = [10**power for power, height in plots.density(range(170, 184), 2, 5) if height]
    assert (min(drawn), max(drawn)) == pytest.approx((170, 183), rel=0.025)


def test_confidence_interval_narrows_with_more_rounds_and_ignores_outliers():
    interval = runpy.run_path(FOLDER / "distributions.py")["ratio_with_interval"]
    rounds = [(2.0, 2.0 * ratio) for ratio in range(90, 111)]
    assert interval([(1.0, 7.0), (3.0, 21.0)]) == (7, 7, 7)
    (ratio, low, high), (_, narrow_low, narrow_high) = interval(rounds), interval(rounds * 20)
    assert 90 < low < narrow_low <= ratio == 100 <= narrow_high < high < 110
    assert interval([*rounds[:-1], (2.0, 1e9)]) == (ratio, low, high)


def test_microbenchmark_skips_on_leader_loss_and_fails_on_other_errors(tmp_path):
    shutil.copy(FOLDER / "conftest.py", tmp_path)
    cases = "from tenure import errors\ndef test_stall(): raise errors.OutcomeUnknown('')\n"
    cases += "import pytest\n@pytest.fixture\ndef slow(): raise errors.Timeout('')\ndef test_start(slow): pass\n"
    (tmp_path / "test_it.py").write_text(cases + "def test_fault(): raise errors.Closed('')\n")
    with pytest.raises(AssertionError, match="1 failed, 2 skipped"):
        run("-m", "pytest", "-p", "no:cacheprovider", cwd=tmp_path)


@pytest.mark.parametrize("options", [(), ("-ra",)])
def test_skipped_microbenchmarks_print_their_reason_once(options, tmp_path):
    shutil.copy(FOLDER / "conftest.py", tmp_path)
    cases = "import pytest\n@pytest.mark.parametrize('n', [1, 2])\ndef test_it(n): pytest.skip('needs an extra')\n"
    (tmp_path / "test_it.py").write_text(cases)
    printed = run("-m", "pytest", "-p", "no:cacheprovider", *options, cwd=tmp_path)
    assert len(re.findall(r"^SKIPPED \[2\].* needs an extra$", printed, re.MULTILINE)) == 1
