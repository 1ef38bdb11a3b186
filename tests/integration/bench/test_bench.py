"""A short run of `tenure bench` reports its results and draws its charts. Absolute speed is not checked."""

import json
import os
import re
import subprocess
import time
from statistics import median_high, median_low

import pytest
from tests.harness.skips import lacking
from tests.harness.speed import took_less
from tests.integration.bench.command import tenure

from tenure._bench import redis

pytestmark = pytest.mark.undisturbed("a benchmark measures time")

FIELDS = {"name", "value", "unit", "reference", "ratio", "goal", "met"}
SAMPLE_FIELDS = {"n", "min", "p50", "p90", "p99", "p99.9", "max"}
ROUNDING = 0.0001  # the report has four decimals
SENTENCE = re.compile(r"(ratio|value) (<=|>=) ([\d.]+)")


@pytest.fixture(scope="module")
def short_run(tmp_path_factory):
    pytest.importorskip("rich")
    folder = tmp_path_factory.mktemp("bench")
    began = time.monotonic()
    drawn = ("--plot", str(folder / "pictures")) if matplotlib_is_there() else ()
    done = tenure("bench", "--short", "--directory", str(folder), "--json", str(folder / "found.json"), *drawn)
    assert done.returncode == 0, done.stdout + done.stderr
    return folder, done, time.monotonic() - began


def matplotlib_is_there():
    try:
        import matplotlib  # noqa: F401
    except ModuleNotFoundError:
        return False
    return True


@pytest.fixture
def findings(short_run):
    return json.loads((short_run[0] / "found.json").read_text())


@pytest.mark.figures
def test_short_run_finishes_within_45_seconds(short_run):
    took_less(short_run[2], 45)


def test_short_run_warns_that_its_figures_are_rough(short_run):
    assert short_run[1].stdout.splitlines()[-1].startswith("These figures are rough")


def test_every_json_result_has_the_documented_fields(findings):
    for finding in findings:
        assert finding.keys() >= FIELDS
        assert isinstance(finding["value"], float | int)
        assert finding["value"] > 0, finding
        assert finding["unit"]
        assert isinstance(finding["met"], bool | None)
        for samples in filter(None, (finding["samples"], finding["reference_samples"])):
            assert samples.keys() == SAMPLE_FIELDS
            assert samples["n"] > 0
            assert (
                samples["min"]
                <= samples["p50"]
                <= samples["p90"]
                <= samples["p99"]
                <= samples["p99.9"]
                <= samples["max"]
            )


def test_ratios_and_goal_outcomes_match_the_measured_values(findings):
    checked = 0
    for finding in findings:
        if finding["reference"] is None:
            assert finding["ratio"] is None
        else:
            assert finding["ratio"] == pytest.approx(finding["value"] / finding["reference"], rel=0.01, abs=ROUNDING)
        if turns := finding["turns"]:
            assert median_low(turns) - ROUNDING <= finding["ratio"] <= median_high(turns) + ROUNDING
        for goal, met in ((finding["goal"], finding["met"]), (finding["floor"], finding["floor_met"])):
            if goal is None:
                assert met is None
                continue
            of, sign, bound = SENTENCE.fullmatch(goal).groups()
            if abs(finding[of] - float(bound)) > ROUNDING:
                assert met == (finding[of] <= float(bound) if sign == "<=" else finding[of] >= float(bound))
            checked += 1
    assert checked >= 10


def test_report_contains_every_expected_measurement(findings):
    names = [finding["name"] for finding in findings]
    assert len(set(names)) == len(names)
    for part in (
        "fence from Python", "fence in compiled code", "lease_read(), live leader", "ReadIndex p50", "ReadIndex p99",
        "durable write p50", "durable write p99", "writes per fdatasync, 64 callers", "durable writes, 64 callers",
        "apply loop, native machine", "apply loop, entries that come singly", "memory overhead a key",
        "idle, three members",
        "transaction over one key", "a change until its watcher has it", "listing, each key", "kv.get(), live leader",
        "read through the C interface", "kv.get(), follower, p50", "kv.get(max_age=0.5), follower",
        "kv.get(), follower with a grant", "kv.get(), beside LMDB", "kv.get() against ReadIndex",
    ):  # fmt: skip
        assert part in names


def test_report_starts_by_comparing_lease_reads_with_read_index(short_run, findings):
    first = findings[0]
    assert (first["name"], first["reference_name"]) == ("lease_read() against ReadIndex", "ReadIndex")
    assert first["turns"]
    sentence, _, _, row = short_run[1].stdout.strip().splitlines()[:4]
    assert re.fullmatch(r"A lease read takes .+, and ReadIndex .+: the lease is [\d,.]+ times faster\.", sentence)
    assert re.match(r"lease_read\(\) against ReadIndex .* ReadIndex +(1/[\d,.]+|0\.\d\d)", row)


def test_latency_increases_from_lease_read_to_read_index_to_durable_write(findings):
    found = {finding["name"]: finding["value"] for finding in findings}
    read_us, write_us = found["ReadIndex p50"], found["durable write p50"]
    assert found["lease_read(), live leader"] / 1e3 < read_us / 20
    assert read_us < write_us * 3  # the test directory may be on a RAM disk


def test_follower_read_is_ten_times_faster_with_a_grant(findings):
    found = {finding["name"]: finding["value"] for finding in findings}
    assert found["kv.get(), follower with a grant"] / 1e3 < found["kv.get(), follower, p50"] / 10


def test_concurrent_writes_share_an_fsync(findings):
    found = {finding["name"]: finding["value"] for finding in findings}
    assert 2 < found["writes per fdatasync, 64 callers"] <= 64


def test_redis_comparison_reports_version_and_cpu_time(short_run, findings):
    if gone := redis.missing():
        lacking(gone)
    found = {finding["name"]: finding for finding in findings}
    if "processor time of a Redis GET" not in found and "too busy now" in short_run[1].stdout:
        pytest.skip("the run left the comparison out")
    rate, cost = found["Redis GET, 50 clients"], found["processor time of a Redis GET"]
    assert re.fullmatch(r"stand-alone \w+ \d+\.\d+\.\d+", rate["reference_name"])
    assert cost["reference_name"] == rate["reference_name"]
    assert min(cost["value"], cost["reference"]) > 0.2  # microseconds; a request takes two system calls


def test_table_includes_every_result(short_run, findings):
    for finding in findings:
        assert finding["name"] in short_run[1].stdout


def test_terms_are_explained_and_goals_are_shown_only_on_request(short_run):
    from rich.console import Console

    from tenure._bench.results import Finding, Goal
    from tenure._bench.suite import Report
    from tenure.cli.bench import show

    assert "ReadIndex: a read without a lease" in short_run[1].stdout
    assert not re.search(r"\b(goal|met|missed)\b", short_run[1].stdout)
    console = Console(record=True)
    show(console, Report([Finding("slow", 2.0, "us", goal=Goal("value", "<=", 1.0))]), goals=True)
    assert re.search(r"slow +2 +us +value <= 1 +missed", console.export_text())


def test_plot_option_writes_a_png_and_a_self_contained_html_page(short_run):
    pytest.importorskip("matplotlib")
    pictures = short_run[0] / "pictures"
    assert (pictures / "latency.png").read_bytes().startswith(b"\x89PNG")
    page = (pictures / "latency.html").read_text(encoding="utf-8")
    assert not re.search(r"""(src|href)\s*=|url\(|@import|fetch\(|https?://(?!www\.w3\.org/2000/svg)""", page)
    data = json.loads(re.search(r'<script type="application/json" id="data">(.*?)</script>', page, re.DOTALL).group(1))
    assert [shape["name"] for shape in data["shapes"] if not shape["bare"]] == [
        "lease read",
        "ReadIndex",
        "durable write",
    ]


def test_benchmark_leaves_no_process_running(short_run):
    plain = {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}  # ps hangs with a sanitizer
    left = subprocess.run(["ps", "-wweo", "args"], capture_output=True, text=True, check=True, env=plain).stdout
    assert str(short_run[0]) not in left  # other tests run benchmarks at the same time


def test_missing_extra_prints_install_hint(tmp_path):
    (tmp_path / "matplotlib.py").write_text("raise ModuleNotFoundError('no', name='matplotlib')\n")
    path = os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH", ""))))
    done = tenure("bench", "--plot", str(tmp_path / "p"), env={"PYTHONPATH": path})
    assert done.returncode == 69
    assert "pip install matplotlib" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("option", ["--json", "--plot"])
def test_unwritable_output_path_is_rejected_before_the_run(tmp_path, option):
    pytest.importorskip("matplotlib")
    (tmp_path / "file").touch()
    done = tenure("bench", "--leases", option, str(tmp_path / "file" / "below" / "found"))
    assert (done.returncode, done.stdout) == (2, "")
    assert f"{option}: cannot write into" in done.stderr
