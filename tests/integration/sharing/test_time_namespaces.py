"""A member that moves to a process whose time namespace shifts the lease clock."""

import shutil
import subprocess

import pytest
from tests.harness.waiting import wait_until
from tests.integration.sharing.workers import OPEN

A_DAY_AHEAD = ("unshare", "--time", "--boottime=86400", "--kill-child")


@pytest.mark.uninstrumented  # `unshare` cannot run with a sanitizer's library
def test_ttls_are_unaffected_by_a_change_of_time_namespace(worker, directory):
    if not shutil.which("unshare") or subprocess.run([*A_DAY_AHEAD, "true"], check=False).returncode:
        pytest.skip("this user cannot make a time namespace")
    for turn, launcher in enumerate([(), A_DAY_AHEAD, A_DAY_AHEAD, ()]):
        holder = worker(launcher)
        holder.do(OPEN)
        if turn == 0:
            holder.do("store.set('session', b'alive', ex=3600)")
        assert 3400 < holder.do("store.ttl('session') or 0") <= 3600
        wait_until((directory / "time").exists)
        assert holder.finish() == 0
