"""A machine loses power while its member writes to ext4. Every acknowledged write must survive.

The member is its group's only voter, so no other member can restore what it loses.
"""

import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.guest.agent import WRITERS
from tests.guest.disk import SIZE, Disk
from tests.guest.machine import GUEST_HANG_S, GuestError, Machine, powered_on
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.release, pytest.mark.timeout(1200)]

# With small segments and frequent snapshots, cuts also hit the creation, renaming and deletion of files.
SETTINGS = {
    "segment_bytes": 512 << 10,
    "max_message_bytes": 128 << 10,
    "snapshot_every": 15,
    "stall_limit_s": GUEST_HANG_S,
    "call_timeout_s": GUEST_HANG_S,
}
# What survives in the disk cache after each power cut: nothing, or random requests, pages or sectors.
CUTS = (None, SIZE, 4096, 512) * 3


def write_until_the_disk_stops(machine: Machine, disk: Disk, stored: list[int], flushes: int) -> list[int]:
    """Return the acknowledged write count per writer."""

    def all_have_written() -> bool:
        return all(now > before for now, before in zip(machine.call("acknowledged_writes"), stored, strict=True))

    machine.call("start_writers", stored)
    wait_until(all_have_written, "every writer has written", timeout_s=GUEST_HANG_S)
    disk.stop_after(flushes)
    wait_until(lambda: disk.has_stopped, "the disk stops", timeout_s=GUEST_HANG_S)
    time.sleep(0.3)  # give a buggy member time to acknowledge unsynced writes
    return machine.call("acknowledged_writes")


def losses(image: Path, folder: Path, settings: dict[str, object], max_flushes: int) -> Iterator[int]:
    """Cut the power repeatedly, and yield the number of acknowledged writes that are missing at each start."""
    disk, acknowledged = Disk(folder / "disk"), [0] * WRITERS
    for cut in range(len(CUTS) + 1):
        with disk.connected() as connection, powered_on(image, disk=connection) as machine:
            machine.call("open", settings)
            stored = machine.call("stored_writes")
            print(f"after {cut} cuts, the writers had {acknowledged} acknowledged and {stored} stored writes")
            yield sum(max(0, wanted - found) for wanted, found in zip(acknowledged, stored, strict=True))
            if cut == len(CUTS):
                return
            acknowledged = write_until_the_disk_stops(machine, disk, stored, random.randint(0, max_flushes))
        disk.lose_cache(CUTS[cut])


def test_no_acknowledged_write_is_lost(image, tmp_path):
    assert list(losses(image, tmp_path, SETTINGS, max_flushes=100)) == [0] * (len(CUTS) + 1)


def test_power_cut_without_fsync_loses_writes_or_prevents_startup(image, tmp_path):
    lost_writes = losses(image, tmp_path, SETTINGS | {"fsync": "never"}, max_flushes=0)
    assert next(lost_writes) == 0  # the first start must succeed
    try:
        outcome = "lost writes" if any(lost_writes) else "lost nothing"
    except GuestError as error:
        outcome = error.kind
    finally:
        lost_writes.close()
    assert outcome in ("lost writes", "CorruptLog")
