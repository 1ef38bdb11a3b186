"""Build parallelism is limited by available memory and by cgroup memory limits."""

import runpy

import pytest
from tests.harness.tree import ROOT

GIB = 1 << 30
V1, V2 = "cgroup cgroup rw,memory", "cgroup2 cgroup2 rw,memory_recursiveprot"
UNLIMITED_IN_V1 = 9223372036854771712


@pytest.fixture
def jobs(monkeypatch):
    monkeypatch.delenv("TENURE_JOBS", raising=False)
    monkeypatch.setattr("os.sched_getaffinity", lambda pid: set(range(16)))
    return runpy.run_path(str(ROOT / "setup.py"))["jobs"]


@pytest.mark.parametrize(
    ("filesystem", "top", "group", "files", "expected"),
    [
        (V2, "/", "0::/", {"memory.max": 2 * GIB}, 2),
        (V2, "/", "0::/", {"memory.max": "max", "memory.high": "max"}, 16),
        (V2, "/", "0::/", {"memory.max": "max", "memory.high": 4 * GIB}, 5),
        (V2, "/", "0::/a/b", {"a/memory.max": 2 * GIB, "a/b/memory.max": 4 * GIB}, 2),
        (V2, "/", "0::/a/b", {"a/b/memory.max": 4 * GIB, "a/other/memory.max": GIB}, 5),
        (V1, "/", "4:memory:/", {"memory.limit_in_bytes": UNLIMITED_IN_V1}, 16),
        (V1, "/", "4:memory:/a/b", {"a/memory.limit_in_bytes": 2 * GIB, "other/memory.limit_in_bytes": GIB}, 2),
        (V1, "/docker/a", "4:memory:/docker/a", {"memory.limit_in_bytes": 2 * GIB}, 2),
        (V1, "/docker/a", "4:memory:/docker/a/b", {"b/memory.limit_in_bytes": 2 * GIB}, 2),
        (V1, "/docker/a", "4:memory:/", {"memory.limit_in_bytes": 2 * GIB}, 2),
    ],
)
def test_job_count_uses_the_lowest_cgroup_memory_limit(jobs, tmp_path, filesystem, top, group, files, expected):
    files = {f"groups/{name}": limit for name, limit in files.items()} | {
        "self/cgroup": f"5:cpu:/other\n{group}",
        "self/mountinfo": f"40 36 0:36 {top} {tmp_path}/groups rw,relatime shared:9 - {filesystem}",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert jobs(tmp_path) == expected


@pytest.mark.parametrize(("available_mib", "expected"), [(300, 1), (4096, 5), (60_000, 16)])
def test_job_count_uses_available_memory_unless_tenure_jobs_is_set(
    jobs, tmp_path, monkeypatch, available_mib, expected
):
    (tmp_path / "meminfo").write_text(f"MemTotal:       67108864 kB\nMemAvailable:   {available_mib << 10} kB\n")
    assert jobs(tmp_path) == expected
    monkeypatch.setenv("TENURE_JOBS", "20")
    assert jobs(tmp_path) == 20


def test_job_count_defaults_to_cpu_count_without_proc_files(jobs, tmp_path):
    assert jobs(tmp_path) == 16
