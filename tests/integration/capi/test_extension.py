"""A small third-party Cython package is compiled against tenure and checks a fence without the GIL."""

import os
import subprocess
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType

import pytest
from tests.harness.waiting import wait_until

from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import Fence
from tenure._core.lease import Lease

from .building import build_guest


@pytest.fixture
def member() -> tuple[Lease, AppliedIndex, Fence]:
    lease, applied = Lease(), AppliedIndex()
    applied.publish(17)
    return lease, applied, Fence(lease, applied)


def test_extension_read_succeeds_only_while_the_lease_is_valid(
    guest: ModuleType, member: tuple[Lease, AppliedIndex, Fence]
) -> None:
    lease, applied, fence = member
    reader = guest.Reader(fence)
    assert reader.read() == -1
    assert reader.lease_remaining_ns() == 0
    lease.extend(clock.now_ns() + 10**12, lease.generation)
    assert reader.read() == 17
    assert 0 < reader.lease_remaining_ns() <= 10**12
    applied.publish(18)
    assert reader.read() == reader.applied_index() == 18
    lease.invalidate()
    assert reader.read() == -1
    assert reader.applied_index() == 18


def test_the_handle_outlives_the_python_objects(guest: ModuleType) -> None:
    lease, applied = Lease(), AppliedIndex()
    lease.extend(clock.now_ns() + 10**12, 1)
    applied.publish(3)
    reader = guest.Reader(Fence(lease, applied))
    reader.retain_and_release(1000)
    del lease, applied
    assert reader.read() == 3


def test_read_loop_runs_without_the_gil(guest: ModuleType, member: tuple[Lease, AppliedIndex, Fence]) -> None:
    """The loop only ends when this thread invalidates the lease, which requires the GIL."""
    lease, _, fence = member
    reader = guest.Reader(fence)

    def reads_meanwhile() -> int:
        lease.extend(clock.now_ns() + 10**12, lease.generation)
        with ThreadPoolExecutor(1) as pool:
            reads = pool.submit(reader.read_until_refused, 1 << 62)
            time.sleep(0.05)
            lease.invalidate()
        return reads.result()

    wait_until(lambda: reads_meanwhile() > 1000)  # retry if the loop started too late


@pytest.mark.parametrize("other", [None, 1, Lease(), AppliedIndex()])
def test_unsupported_object_raises_type_error_naming_its_type(guest: ModuleType, other: object) -> None:
    with pytest.raises(TypeError, match=f"takes a store, .* not {type(other).__name__}$"):
        guest.Reader(other)


@pytest.mark.long
@pytest.mark.uninstrumented
@pytest.mark.timeout(1800)  # may have to wait for the wheel build
def test_extension_builds_and_runs_against_the_installed_wheel(installed_python: Path, tmp_path: Path) -> None:
    (site,) = installed_python.parent.parent.glob("lib/python*/site-packages")
    build_guest(tmp_path, site)
    program = """
        import guest, tenure
        from tenure._core import clock
        from tenure._core.applied_index import AppliedIndex
        from tenure._core.fence import Fence
        from tenure._core.lease import Lease
        lease, applied = Lease(), AppliedIndex()
        applied.publish(17)
        reader = guest.Reader(Fence(lease, applied))
        refused = reader.read()
        lease.extend(clock.now_ns() + 10**12, 1)
        print(refused, reader.read(), tenure.__file__)
    """
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    ran = subprocess.run(
        [str(installed_python), "-c", textwrap.dedent(program)],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr
    refused, held, where = ran.stdout.split()
    assert (refused, held) == ("-1", "17")
    assert Path(where).is_relative_to(site)
