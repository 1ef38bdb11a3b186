"""The write-ahead log under simulated power loss in a subprocess, and on a full file system."""

import errno
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from tests.harness.processes import Process

from tenure import errors
from tenure._storage.wal import WriteAheadLog

CLUSTER = bytes(range(16))
WRITER = Path(__file__).with_name("writer.py")


def start(folder, flushes, faults):
    return Process(
        [sys.executable, str(WRITER), str(folder), str(flushes)],
        env={**os.environ, "TENURE_STORAGE_FAULTS": faults},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def kill(child):
    child.send_signal(signal.SIGKILL)
    with child:  # not `communicate`, which skips the lines that `readline` has buffered
        return [int(line) for line in child.stdout.read().splitlines() if line.isdigit()]


def kill_in_the_stalled_sync(folder, faults):
    """Kill the writer during a stalled sync, and return its last acknowledged index."""
    with start(folder, 500, faults) as child:
        return max(map(int, iter(child.read_line, "stalled\n")))


def recovered(folder, *, may_be_torn=False):
    with WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 16) as log:
        assert may_be_torn or log.torn_offset == 0
        found = log.recovered().get(1)
        entries = found.entries if found else []
        assert [entry.index for entry in entries] == list(range(1, len(entries) + 1))
        assert all(entry.data == entry.index.to_bytes(8, "big") * 200 for entry in entries)
        assert found is None or found.hard.term == len(entries)
        return len(entries)


def test_acknowledged_batches_survive_and_unsynced_ones_do_not(tmp_path):
    """One sync stalls forever, so its batch is written but lost when the process is killed."""
    folder = tmp_path / "host"
    acknowledged = kill_in_the_stalled_sync(folder, "hold_unsynced,stall_sync=100:until_told")
    assert 80 <= acknowledged < 100
    assert recovered(folder) == acknowledged


def test_unsynced_batch_survives_sigkill_without_simulated_power_loss(tmp_path):
    """Control for the test above: SIGKILL alone does not lose the batch."""
    folder = tmp_path / "host"
    seen = kill_in_the_stalled_sync(folder, "stall_sync=100:until_told")
    assert recovered(folder) == seen + 1


def test_repeated_kills_lose_no_acknowledged_entry(tmp_path):
    folder = tmp_path / "host"
    acknowledged = 0
    for delay in (0.0, 0.003, 0.01, 0.02, 0.04, 0.08):
        child = start(folder, 5000, "hold_unsynced")
        first = [int(child.stdout.readline()) for _ in range(4)]
        assert first == list(range(acknowledged + 1, acknowledged + 5))
        time.sleep(delay)
        acknowledged = max([*first, *kill(child)])
        last = recovered(folder, may_be_torn=True)  # SIGKILL can interrupt a write at a page boundary
        assert acknowledged <= last <= acknowledged + 1
        acknowledged = last


@pytest.fixture
def small_disk(tmp_path):
    folder = tmp_path / "disk"
    folder.mkdir()
    if os.geteuid() != 0:
        pytest.skip("only root can mount a small tmpfs")
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(folder)], capture_output=True, text=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip(f"no tmpfs can be mounted here: {mounted.stderr.strip()}")
    yield folder
    subprocess.run(["umount", "-l", str(folder)], check=True)


def test_full_file_system_raises_disk_full_and_log_stays_recoverable(small_disk):
    folder = small_disk / "host"
    log = WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 17)
    index, reason = 0, None
    try:
        while index < 5000:
            log.add(1, hard=(1, 1, index, 0), entries=[(1, index + 1, bytes(1000))])
            log.flush()
            index += 1
    except errors.DiskFull as full:
        reason = full.errno
    assert reason == errno.ENOSPC
    with pytest.raises(errors.DiskFull):
        log.flush()
    log.close()
    assert 500 < index < 1100
    (small_disk / "ballast").write_bytes(b"")
    try:
        with (small_disk / "ballast").open("wb") as ballast:
            while True:
                ballast.write(bytes(4096))
                ballast.flush()
    except OSError:
        pass
    # Opening rewrites the identity file, which needs a free page. Without one it fails and damages nothing.
    with pytest.raises(errors.DiskFull):
        WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 17)
    os.truncate(small_disk / "ballast", (small_disk / "ballast").stat().st_size - 8192)
    with WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 17) as log:
        assert len(log.recovered()[1].entries) == index
        log.add(1, hard=(2, 3, index, 0))  # a vote on a full disk
        log.flush()
    (small_disk / "ballast").unlink()
    with WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 17) as log:
        assert log.recovered()[1].hard[:4] == (2, 3, index, 0)
        log.add_snapshot(1, index, 1, (1,))
        log.flush()
        assert log.segments <= 2
        log.add(1, entries=[(2, index + 1, b"goes on")])
        log.flush()
    with WriteAheadLog(folder, CLUSTER, 7, segment_bytes=1 << 17) as log:
        assert [entry.data for entry in log.recovered()[1].entries] == [b"goes on"]
