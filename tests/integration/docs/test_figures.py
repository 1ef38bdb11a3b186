"""The benchmark tables have consistent ratios, and new results update the right rows."""

import json
import re
import shutil
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from benchmarks.peers import comparisons

from tenure._bench.results import GET_HEADLINE, HEADLINE, finding_from_rounds

from . import figures
from .documents import ROOT

FIGURE = re.compile(r"(1/)?([\d,]+(?:\.(\d+))?)(?: (ns|µs|ms|s)\b)?")
SECONDS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0, None: 1.0}


def bounds(cell: str) -> tuple[float, float]:
    """Return the range of numbers that round to the cell's leading figure."""
    found = FIGURE.match(cell)
    assert found, f"{cell!r} is no figure"
    is_inverse, digits, decimals, unit = found.groups()
    number = float(digits.replace(",", ""))
    rounded_digits = 0 if decimals else max(len(str(int(number))) - 2, 0)  # figures have two significant digits
    error = 0.5 * 10 ** (rounded_digits - len(decimals or ""))
    low, high = (number - error) * SECONDS[unit], (number + error) * SECONDS[unit]
    return (1 / high, 1 / low) if is_inverse else (low, high)


def is_quotient(dividend: str, divisor: str, ratio: str) -> bool:
    (least, most), (least_divisor, most_divisor), (low, high) = map(bounds, (dividend, divisor, ratio))
    return low <= most / least_divisor and least / most_divisor <= high


def divisions(page: str) -> Iterator[tuple[str, str, str]]:
    """The dividend, the divisor and the ratio of each row that has a ratio."""
    for table in re.findall(r"(?:^\|.*\n)+", (ROOT / page).read_text(encoding="utf-8"), re.MULTILINE):
        head, _, *rows = ([cell.strip() for cell in line.split("|")] for line in table.splitlines())
        if "ratio" in head:
            column = head.index("ratio")
            is_saving = head[column - 1] == "p50 of ReadIndex"  # that table's ratio is the lease speedup
            for value, reference, ratio in (row[column - 2 : column + 1] for row in rows if row[column]):
                if reference in figures.LEADERS_GET.values():
                    continue
                yield (reference, value, ratio) if is_saving else (value, reference, ratio)


def test_each_ratio_is_the_quotient_of_its_values() -> None:
    rows = list(divisions(figures.BENCHMARKS))
    assert len(rows) >= 10
    assert [row for row in rows if not is_quotient(*row)] == []


def test_is_quotient_tolerates_only_rounding_errors() -> None:
    assert is_quotient("48,000 requests/s", "53,000 requests/s (Redis 8.8.0)", "0.89")
    assert not is_quotient("48,000 requests/s", "53,000 requests/s (Redis 8.8.0)", "0.87")
    assert is_quotient("620 ns", "2.9 ms (ReadIndex)", "1/4,600")
    assert not is_quotient("620 ns", "2.9 ms (ReadIndex)", "1/4,900")
    assert not is_quotient("620 ns", "2.9 µs (ReadIndex)", "1/4,600")


@pytest.mark.parametrize(
    ("ours", "theirs", "shown"),
    [
        ("121.8 ns", "78,730 ns (ReadIndex)", ("120 ns", "79 µs (ReadIndex)", "650 times faster")),
        ("998 µs", "500 µs", ("1.0 ms", "500 µs", "2.0 times slower")),
        ("14,068 requests/s", "32,345 requests/s", ("14,000 requests/s", "32,000 requests/s", "2.3 times slower")),
        ("99 requests/s", "100 requests/s", ("99 requests/s", "100 requests/s", "0.99 times as fast")),
    ],
)
def test_readme_figures_are_rounded_to_two_digits_and_compared(ours: str, theirs: str, shown: tuple[str, ...]) -> None:
    assert figures.compared("", ours, theirs)[1:] == shown


def test_new_results_replace_their_rows_and_unmeasured_rows_are_reported() -> None:
    page = (ROOT / figures.BENCHMARKS).read_text(encoding="utf-8")
    finding = finding_from_rounds(HEADLINE, "ns", [(100, 65_000)], "ReadIndex").as_dict()
    results = figures.of_bench([finding, finding | {"name": "durable write p50", "value": 7, "reference": None}])
    pauses = [{"kind": kind, "what": what, "p50": 4.2, "max": 1234} for kind, what in figures.FAILOVERS]
    text, kept = figures.with_rows(page, results | figures.of_failover({"rows": pauses}))
    assert f"| --- |\n| {HEADLINE} | 100 ns | 65 µs (ReadIndex, unpinned) | 1/650 |\n" in text
    assert "\n| durable write p50 | 7.0 ns |  |  |\n" in text
    assert text.count(" | 4.2 ms | 1.2 s |\n") == len(pauses)
    assert "ReadIndex p50" in kept
    assert not {"ReadIndex by 64 tasks", *figures.FAILOVERS.values()} & set(kept)
    assert figures.with_rows(text, results)[0] == text
    assert figures.MACHINE.search(page)


@pytest.fixture
def copied_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "docs/images").mkdir(parents=True)
    (tmp_path / "docs/internals").mkdir()
    shutil.copy(ROOT / figures.MORE_FIGURES, tmp_path / figures.MORE_FIGURES)
    monkeypatch.setattr(figures, "ROOT", tmp_path)
    return shutil.copy(ROOT / figures.BENCHMARKS, tmp_path / figures.BENCHMARKS)


def write_peers(folder: Path, ours: list[float], faster_peer: str = "") -> None:
    """Publish invented results for the real loads. Every peer reaches 100 in every round, or 200 if faster."""
    rows = [
        {
            "name": name,
            "unit": "calls/s",
            "rounds": {system: [200 if system == faster_peer else 100] * len(ours) for system in systems}
            | {"tenure": ours},
        }
        for load in (*comparisons.WRITES, *comparisons.READS, comparisons.REDIS_SET)
        for name, systems in load.rows.items()
    ]
    rows.append({"name": "restart", "unit": "s", "rounds": {"tenure": [1.5], "hashicorp/raft": [0.5]}})
    (folder / "peers.json").write_text(json.dumps({"versions": {"Go": "1.2.3"}, "rows": rows}))
    (folder / "peers.png").write_bytes(b"a plot")
    figures.write_peers(folder)


@pytest.mark.parametrize(
    ("ours", "result"),
    [
        ([120, 130, 140], "1.3 times faster"),
        ([40, 50, 60], "2.0 times slower"),
        ([90, *[130] * 8], "0.90 to 1.30 times as fast"),
        ([40, 50, 110], "0.40 to 1.10 times as fast"),
        ([110, *[50] * 9], "2.0 times slower"),
        ([110, 110, *[50] * 8], "0.50 to 1.10 times as fast"),
        ([3e6], "30,000 times faster"),
    ],
)
def test_the_readme_names_a_winner_only_if_the_rounds_agree(copied_page, tmp_path, ours, result) -> None:
    write_peers(tmp_path, ours)
    rounds = [(value, 100) for value in ours]
    findings = [finding_from_rounds(name, "calls/s", rounds, "a peer") for name in (HEADLINE, "Redis GET, 50 clients")]
    text, _ = figures.with_rows(copied_page.read_text("utf-8"), figures.of_bench([one.as_dict() for one in findings]))
    copied_page.write_text(text, "utf-8")
    results = {row[0]: row[-1] for row in figures.headline_rows()}
    assert results["Redis `GET` by 50 clients"] == result
    assert [results[name] for name, _ in figures.PEER_HEADLINES] == [result] * 4
    assert is_quotient(*figures.rows_of(text)["Redis GET, 50 clients"])


@pytest.mark.usefixtures("copied_page")
@pytest.mark.parametrize("library", figures.RAFT_LIBRARIES)
def test_readme_compares_with_the_fastest_library_except_for_read_index(tmp_path, library) -> None:
    write_peers(tmp_path, [150], faster_peer=library)
    peers = {row[0]: row[2] for row in figures.headline_rows()}
    assert peers["durable writes by one thread"] == peers["durable writes by 64 tasks"] == f"200 calls/s ({library})"
    assert peers["ReadIndex by 64 tasks"].endswith("(hashicorp/raft)")


def test_first_readme_row_takes_both_values_from_one_get_measurement(copied_page) -> None:
    results = figures.of_bench([finding_from_rounds(GET_HEADLINE, "ns", [(200, 50_000)], "ReadIndex").as_dict()])
    copied_page.write_text(figures.with_rows(copied_page.read_text("utf-8"), results)[0], "utf-8")
    assert next(figures.headline_rows())[1:] == ("200 ns", "50 µs (ReadIndex)", "250 times faster")


def test_follower_is_compared_with_the_leader_without_a_second_timing(copied_page) -> None:
    rounds = [(160, 200), (200, 200), (250, 200)]
    finding = finding_from_rounds("kv.get(), follower with a grant", "ns", rounds, "on its leader")
    text, _ = figures.with_rows(copied_page.read_text("utf-8"), figures.of_bench([finding.as_dict()]))
    copied_page.write_text(text, "utf-8")
    assert "| 200 ns | the leader's `get` | 1.0 (rounds: 0.80 to 1.25) |" in text
    shown = [row[1:] for row in figures.headline_rows()]
    assert ("", "the leader's `get`", "0.80 to 1.25 times as fast") in shown


def test_peer_results_replace_only_the_marked_section(copied_page, tmp_path) -> None:
    before = copied_page.read_text("utf-8")
    write_peers(tmp_path, [777])
    write_peers(tmp_path, [200])
    after = copied_page.read_text("utf-8")
    assert figures.PEERS_PART.sub("", after) == figures.PEERS_PART.sub("", before)
    assert "780 calls/s" not in after
    assert "| 200 calls/s | 100 calls/s (a Redis that syncs every write) | 2.0 times faster |\n" in after
    assert "\n| restart | 1.5 s | 500 ms (hashicorp/raft) | 3.0 times slower |\n" in after
    assert "Versions: Go 1.2.3." in after
    assert after.count("(images/peers.png)") == 1
    assert (copied_page.parent / "images/peers.png").read_bytes() == b"a plot"
