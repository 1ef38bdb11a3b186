"""Store mappings fit into a limited address space and are excluded from core dumps."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.processes import PACKAGES
from tests.harness.waiting import HANG_S

from .actors import Attached

GROUPS = """
import gc, resource, sys
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine

resource.setrlimit(resource.RLIMIT_AS, (int(sys.argv[2]) << 30,) * 2)
known = {"cluster_id": "shop", "member_id": 1, "members": {1: "127.0.0.1:0"}}

def run():
    with NativeEngine(KeyValueMachine(), directory=sys.argv[1], groups=int(sys.argv[3]), **known) as engine:
        last = ShardedCoordinator.over(engine).groups[-1].kv
        last["key"] = b"v" * 3_000_000
        return len(last["key"])

gc.disable()
print(*{run() for _ in range(int(sys.argv[4]))})
"""


def is_dumped(pid):
    """For each mapping of a store in that process, whether a core dump would include it."""
    found = re.findall(r"memfd:tenure-store.*?VmFlags:(.*?)\n", Path(f"/proc/{pid}/smaps").read_text(), re.DOTALL)
    return ["dd" not in flags.split() for flags in found]


def test_store_is_excluded_from_core_dumps(start, holder):
    attached = start(Attached).attach_to(holder)
    assert is_dumped(holder.process.pid) == is_dumped(attached.process.pid) == [False]


def run_groups(directory, addresses_gib, groups, times=1):
    command = [sys.executable, "-c", GROUPS, directory, str(addresses_gib), str(groups), str(times)]
    environment = os.environ | {"PYTHONPATH": str(PACKAGES)}
    return subprocess.run(command, capture_output=True, text=True, env=environment, timeout=4 * HANG_S, check=False)


@pytest.mark.uninstrumented
@pytest.mark.parametrize(("addresses_gib", "groups"), [(512, 16), (512, 200), (24, 16)])
def test_groups_fit_within_an_address_space_limit(tmp_path, addresses_gib, groups):
    ended = run_groups(tmp_path, addresses_gib, groups)
    assert ended.stdout == "3000000\n", ended.stderr


@pytest.mark.long
@pytest.mark.uninstrumented
def test_closing_an_engine_frees_its_address_space(tmp_path):
    ended = run_groups(tmp_path, 512, 16, times=12)
    assert ended.stdout == "3000000\n", ended.stderr


@pytest.mark.uninstrumented
def test_insufficient_address_space_is_explained_in_the_error(tmp_path):
    assert (
        "not enough memory for 200 groups: each needs 256 MiB of address space" in run_groups(tmp_path, 24, 200).stderr
    )
