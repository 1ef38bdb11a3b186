"""Eviction settings when release 01a181e4 and this build alternately open one directory."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from unittest import mock

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import ROOT, full_name, previous_packages
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S

import tenure
from tenure.django._stores import opened
from tenure.django.cache import TenureCache

pytestmark = pytest.mark.skipif(
    not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
)

MEMBER = """
import sys, tenure
config = tenure.Config(max_memory_bytes=1 << 20, eviction_policy=sys.argv[2])
with tenure.open(sys.argv[1], redis="127.0.0.1:0", config=config) as store:
    print(store.engine.redis_address, flush=True)
    sys.stdin.read()
"""


@contextlib.contextmanager
def leader(packages, directory, policy):
    command, variables = [sys.executable, "-c", MEMBER, directory, policy], os.environ | {"PYTHONPATH": str(packages)}
    with (
        Process(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as member,
        tenure.connect(member.read_line().strip()) as store,
        mock.patch.dict(opened, site=store),
    ):
        yield store
        store.close()
        member.stdin.close()
        assert member.wait(HANG_S) == 0


def cache(database, **options):
    return TenureCache("site", {"OPTIONS": {"database": database, **options}})


def flood(database):
    for number in range(100):
        cache(database).set(number, bytes(20_000))


@pytest.mark.timeout(900)
def test_older_leader_evicts_cache_entries_but_not_sessions(tmp_path, caplog):
    former = previous_packages(full_name("01a181e4"))
    with leader(former, tmp_path, "noeviction") as store:
        store["flag"] = b"on"
        flood(2)
        cache(2).clear()
        flood(1)
        cache(2, evictable=False).set("alice", "logged in")
        assert "cannot protect database 2" in caplog.text
    with leader(ROOT / "src", tmp_path, "allkeys-lru"):
        cache(2, evictable=False).set("alice", "logged in")
    for packages in (former, ROOT / "src"):
        with leader(packages, tmp_path, "allkeys-lru") as store:
            flood(1)
            assert (store["flag"], cache(2).get("alice")) == (b"on", "logged in")
