"""Compatibility with the formats introduced in release 01a181e4. `record_caches.py` wrote the sample."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.faults.record_caches import (
    CENTURY_S,
    CONFIG,
    FAR_S,
    LONG_FIELDS,
    PAGE,
    PAGES,
    PARTS,
    client_of,
    run_tenure,
)
from tests.faults.samples import Sample
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S

import tenure

DJANGO = """
import sys
from tests.faults.record_caches import CACHED, PARTS, caches, django_store
django_store(sys.argv[1])
expected = {f"{part}/{name}": value for part in PARTS for name, value in CACHED.items()}
for alias in ("default", "sessions"):
    assert caches[alias].get_many(expected) == expected
    assert caches[alias].incr("log/number") == 8
"""


@pytest.fixture
def sample(tmp_path: Path) -> Sample:
    return Sample("01a181e4", tmp_path)


def opened(directory: Path) -> tenure.Store:
    return tenure.open(directory, cluster="site", redis="127.0.0.1:0", config=CONFIG)


def check_keys(store: tenure.Store, sample: Sample) -> None:
    """Of every three fields, one has no TTL, one a long TTL, and one has expired."""
    for database in (0, 5):
        with client_of(store, database) as client:
            for part in PARTS:
                for key, fields in ((f"small/{part}", [b"a", b"b", b"c"]), (f"large/{part}", LONG_FIELDS)):
                    assert client.hgetall(key) == {field: field[:3] for field in (*fields[::3], *fields[1::3])}
                    expiries = [-1, pytest.approx(FAR_S, abs=3600), -2] * (len(fields) // 3)
                    assert client.hexpiretime(key, *fields) == expiries
    with client_of(store, 3) as client:
        pages = sample.contents["pages"]
        assert 0 < len(pages) == client.dbsize() < PAGES, "evicted keys stay away"
        assert client.mget(pages) == [PAGE] * len(pages)


def check_services(store: tenure.Store, sample: Sample) -> None:
    assert store.peek_limit("fixed", 100, per=CENTURY_S).remaining == 40
    assert store.peek_limit("sliding", 10, per=CENTURY_S, sliding=True).remaining == 6
    for part in PARTS:
        owner = store.lock(part).owner()
        assert (owner.host, owner.pid) == ("recorder", sample.contents["pid"])


def check_eviction(store: tenure.Store) -> None:
    """Check that the recorded settings apply, and that only evictable databases lose keys."""
    settings = {"maxmemory": "2000000", "maxmemory-policy": "volatile-lru", "evictable-databases": "3"}
    with client_of(store, 3) as pages, client_of(store, 2) as sessions:
        assert pages.config_get(*settings) == settings
        sessions.set("oldest", "stays", exat=FAR_S)
        for number in range(200):
            pages.set(f"new/{number}", PAGE * 10, exat=FAR_S)
        assert pages.dbsize() < 200
        assert sessions.get("oldest") == b"stays"


@pytest.mark.parametrize("name", ["site", "restored"])
def test_reads_recorded_directory_and_backup(sample: Sample, name: str) -> None:
    if name == "restored":
        run_tenure("restore", sample.folder / "backup", sample.folder / name, "--cluster", "site")
    with opened(sample.folder / name) as store:
        check_keys(store, sample)
        check_services(store, sample)
        check_eviction(store)


def test_imports_recorded_export_with_field_ttls(sample: Sample, tmp_path: Path) -> None:
    with opened(tmp_path / "empty") as store:
        run_tenure("import", sample.folder / "export.rdb.gz", f"redis://{store.engine.redis_address}")
        check_keys(store, sample)


def test_reads_recorded_django_caches(sample: Sample) -> None:
    subprocess.run([sys.executable, "-c", DJANGO, sample.folder / "site"], cwd=ROOT, check=True, timeout=HANG_S)
