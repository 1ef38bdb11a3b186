"""A member reports the lease hits and misses of the processes that read its store with `shared=True`."""

import dataclasses
import subprocess
import sys

import pytest
from tests.harness.ports import free_port
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.admin import ask_status
from tenure.admin.report import metrics_text

from .schemas import check

WORKER = """
import os, sys, tenure
store = tenure.open(sys.argv[1], shared=True)
for _ in range(100):
    store.get("key"), store.get_many(["key", "other"]), store.ttl("key")
os._exit(0)
"""


@pytest.mark.parametrize(("mode", "counted"), [("lease", "hits"), ("read_index", "misses")])
def test_member_counts_the_reads_of_running_and_exited_workers(tmp_path, mode, counted):
    def total():
        return sum(ask_status(admin, timeout=HANG_S)["worker_reads"].values())

    admin = f"127.0.0.1:{free_port()}"
    with tenure.open(tmp_path, shared=True, admin=admin, config=dataclasses.replace(STABLE, reads=mode)) as store:
        store["key"] = b"value"
        for _ in range(200):
            store.get("key")
        wait_until(lambda: total() >= 200)
        subprocess.run([sys.executable, "-c", WORKER, tmp_path], check=True, timeout=HANG_S)
        wait_until(lambda: total() >= 500)
        report = check(ask_status(admin, timeout=HANG_S))
    assert 450 <= report["worker_reads"][counted] <= 520
    assert report["recent_reads"][counted] >= 290
    assert f"tenure_worker_lease_{counted}_total {report['worker_reads'][counted]}\n" in metrics_text(report)
    assert report["lease_reads"].keys() == {"python", "dynamodb"}  # older collectors fail on any other name
