"""Repairs during recovery must be durable, must report every failure, and must not run on a read-only log."""

import errno
import os
import platform
import shutil
import subprocess
import sys

import pytest
from tests.harness.preloading import preload

from tenure import errors
from tenure._dev import file_faults
from tenure._storage.inspection import LogReader

from .segments import batches, files, fill_one_segment, indexes, many_segments, only_segment, write

LARGE = 3 << 19  # large enough to span two I/O chunks


def tear_last_batch(path):
    """Corrupt the last batch of a segment, and return its offset."""
    data = bytearray(path.read_bytes())
    begin, end = batches(data)[-1]
    data[end - 1] ^= 1
    path.write_bytes(data)
    return begin


def test_erased_tail_stays_erased_after_a_power_loss(open_log, folder):
    write(open_log)
    torn = tear_last_batch(only_segment(folder))
    file_faults.configure("hold_unsynced")
    with open_log():
        file_faults.lose_power()
    assert not any(only_segment(folder).read_bytes()[torn:])


def test_recovery_syncs_the_directory(open_log, folder):
    """The previous process may have crashed before the newest segment's name was durable."""
    write(open_log)
    (folder / "wal.new").touch()
    file_faults.configure("hold_unsynced")
    with open_log():
        file_faults.lose_power()
    assert not (folder / "wal.new").exists()


@pytest.mark.parametrize("operation", ["read", "write", "sync"])
@pytest.mark.parametrize("crash", ["during a write", "during a segment rotation"])
def test_io_error_at_any_step_of_recovery_is_reported_and_loses_nothing(open_log, folder, tmp_path, crash, operation):
    if crash == "during a write":
        with open_log(segment_bytes=3 * LARGE) as log:
            for index in (1, 2):
                log.add(3, entries=[(1, index, b"x" * LARGE)])
                log.flush()
        segment = only_segment(folder)
        data = bytearray(segment.read_bytes())
        data[batches(data)[-1][0]] ^= 1  # without this header, the first entry is not known to be durable
        segment.write_bytes(data)
        last = 1
    else:
        with open_log() as log:
            last = fill_one_segment(log) + 1
            log.add(3, entries=[(1, last, bytes(5000))])
            log.flush()
        tear_last_batch(min(folder.glob("wal-*.log")))

    def fresh_copy():
        return shutil.copytree(folder, tmp_path / "copy", dirs_exist_ok=True)

    file_faults.configure(f"fail_{operation}=1000000:EIO")  # only counts the calls
    with open_log(fresh_copy()):
        count = file_faults.calls()[operation]
    assert count > 0
    for failing in range(1, count + 1):
        copy = fresh_copy()
        # A failure to read ahead is followed by an exact read, so that has to fail too.
        file_faults.configure(f"fail_{operation}={failing}{'+' if operation == 'read' else ''}:EIO")
        with pytest.raises(errors.StorageError) as caught:
            open_log(copy)
        assert caught.value.errno == errno.EIO
        file_faults.clear()
        with open_log(copy, sync=False) as log:
            assert indexes(log) == list(range(1, last + 1))


@pytest.mark.parametrize(("is_disk_full", "segments"), [(False, 1), (True, 2)])
def test_truncated_segment_is_reused_only_if_reallocation_succeeds(open_log, folder, is_disk_full, segments):
    write(open_log)
    path = only_segment(folder)
    os.truncate(path, batches(path.read_bytes())[-1][1])
    if is_disk_full:
        file_faults.configure("fail_preallocate=1:ENOSPC")
    with open_log() as log:
        log.add(3, entries=[(1, 6, b"next")])
        log.flush()
        assert log.segments == segments
    assert indexes(open_log()) == [1, 2, 3, 4, 5, 6]


def test_read_only_recovery_reports_a_torn_tail_without_erasing_it(open_log, folder):
    write(open_log)
    torn = tear_last_batch(only_segment(folder))
    before = files(folder)
    with LogReader(folder) as reader:
        assert reader.recover()[1] == torn
    assert files(folder) == before


FAIL_EACH_ALLOCATION = """
import ctypes, itertools, sys
from tenure._storage.wal import WriteAheadLog

countdown = ctypes.c_int.in_dll(ctypes.CDLL(None), "allocations_until_failure")
for failing in itertools.count(1):
    countdown.value = failing
    try:
        WriteAheadLog(sys.argv[1], bytes(range(16)), 7, sync=False).close()
    except MemoryError:
        assert countdown.value == 0
    else:
        assert countdown.value > 0, f"the failure of allocation {failing} was ignored"
        break
assert failing > 1, "no allocation failed"
"""


@pytest.mark.uninstrumented  # a sanitizer replaces the allocator itself
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the failing allocator needs glibc")
def test_oom_during_recovery_is_reported_and_changes_nothing(open_log, folder, tmp_path):
    """With incomplete bookkeeping, the log could later delete a segment that it still needs."""
    with open_log() as log:
        log.add_snapshot(4, 10, 1, (1,))
        log.add(4, entries=[(1, 11, b"another group")])
        log.flush()
    many_segments(open_log)
    before = files(folder)
    environment = os.environ | preload("failing_allocator", tmp_path)
    subprocess.run([sys.executable, "-c", FAIL_EACH_ALLOCATION, folder], env=environment, check=True)
    assert files(folder) == before
