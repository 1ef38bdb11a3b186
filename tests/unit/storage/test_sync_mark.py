"""The sync mark (the `reached` file) distinguishes corruption at the end of the log from a torn write."""

import errno
import itertools
import os
import struct

import pytest
from tests.faults import damage

from tenure import errors
from tenure._dev import file_faults
from tenure._storage.inspection import LogReader
from tenure._storage.wal import crc32c


def append(log, index, size=100):
    log.add(0, hard=(1, 2, index - 1, 3), entries=[(1, index, f"entry-{index}-".encode().ljust(size, b"."))])
    log.flush()


def last_index(log):
    found = log.recovered().get(0)
    return (found.snapshot.index if found.snapshot else 0) + len(found.entries) if found else 0


def reached(folder):
    with LogReader(folder, holds_lock=True) as reader:
        return reader.reached


@pytest.fixture
def written(open_log, folder):
    with open_log(marked=True) as log:
        for index in range(1, 6):
            append(log, index)
    return damage.newest_segment(folder)


ENDS = {
    "a flipped bit": lambda path: damage.flip_in(path.parent, b"entry-5-"),
    "zeros": lambda path: damage.zero_from(path.parent, b"entry-5-"),
    "a cut": lambda path: os.truncate(path, damage.start_of_batch(path, b"entry-5-")),
}


@pytest.mark.parametrize("how", ENDS)
def test_log_ending_before_the_sync_mark_is_rejected_and_left_unchanged(written, open_log, folder, how):
    end = damage.start_of_batch(written, b"entry-5-")
    ENDS[how](written)
    before = damage.fingerprint(folder, but={"lock", "identity"})
    for _ in range(2):
        with pytest.raises(errors.CorruptLog, match="shorter than" if how == "a cut" else "had been synced") as caught:
            open_log(marked=True)
        assert (caught.value.path, caught.value.offset) == (str(written), end)
    assert damage.fingerprint(folder, but={"lock", "identity"}) == before


def test_torn_write_after_the_sync_mark_is_truncated(written, open_log):
    end = damage.tear(written)
    with open_log(marked=True) as log:
        assert (last_index(log), log.torn_offset) == (5, end)


def reseal(path, size, offset, data):
    content = bytearray(path.read_bytes())
    content[offset : offset + len(data)] = data
    struct.pack_into("<I", content, 12, crc32c(content[16:size], crc32c(content[:12])))
    path.write_bytes(content)


VOID_MARKS = {
    "missing": lambda folder: (folder / "reached").unlink(),
    "empty": lambda folder: os.truncate(folder / "reached", 0),
    "damaged": lambda folder: damage.flip(folder / "reached", 45),
    "of another cluster": lambda folder: reseal(folder / "reached", 48, 16, b"x"),
    "of another member": lambda folder: reseal(folder / "reached", 48, 32, b"x"),
    "an earlier release has started": lambda folder: reseal(folder / "identity", 64, 48, b"\x01"),
}


@pytest.mark.parametrize("why", VOID_MARKS)
def test_invalid_sync_mark_is_ignored_and_rewritten(written, open_log, folder, why):
    damage.zero_from(folder, b"entry-3-")
    VOID_MARKS[why](folder)
    for _ in range(2):
        with open_log(marked=True) as log:
            assert last_index(log) == 2
    assert reached(folder) == 3


def append_for_ever(log):
    for index in itertools.count(last_index(log) + 1):
        append(log, index)


def test_stale_sync_mark_stays_invalid_if_startup_fails(written, open_log, folder):
    damage.zero_from(folder, b"entry-3-")
    VOID_MARKS["an earlier release has started"](folder)
    for nth in range(1, 9):
        file_faults.configure(f"hold_unsynced,fail_sync={nth}+:EIO")
        with pytest.raises(errors.StorageError) as caught, open_log(marked=True) as log:
            append_for_ever(log)
        assert caught.value.errno == errno.EIO
        file_faults.lose_power()
    file_faults.clear()
    open_log(marked=True).close()


def test_opening_with_sync_disabled_removes_the_sync_mark(written, open_log, folder):
    with open_log(marked=True, sync=False) as log:
        append(log, 6)
    assert not (folder / "reached").exists()


def test_new_log_ignores_a_leftover_sync_mark(written, open_log, folder):
    written.unlink()
    (folder / "identity").unlink()
    for _ in range(2):
        open_log(marked=True).close()


def test_only_term_vote_or_promise_bound_changes_need_a_second_sync(written, open_log):
    def syncs_of(hard):
        before = file_faults.calls()["sync"]
        log.add(0, hard=hard)
        log.flush()
        return file_faults.calls()["sync"] - before

    with open_log(marked=True) as log:
        file_faults.configure("short_write=1000000")  # only enables call counting
        hards = [(1, 2, 5, 3), (2, 2, 5, 3), (2, 1, 5, 3), (2, 1, 5, 4), (2, 1, 4, 4)]
        assert [syncs_of(hard) for hard in hards] == [1, 2, 2, 2, 1]


def test_sync_mark_is_durable_after_a_vote_or_close(open_log, folder):
    file_faults.configure("hold_unsynced")
    log = open_log(marked=True)
    append(log, 1)  # with a vote
    append(log, 2)
    file_faults.lose_power()
    log.close()
    assert reached(folder) == 2
    with open_log(marked=True) as log:
        append(log, 3)
    file_faults.lose_power()
    assert reached(folder) == 4


@pytest.mark.parametrize("fault", ["hold_unsynced,fail_sync", "fail_sync", "fail_write"])
def test_sync_mark_is_never_ahead_of_the_log_after_a_failure(open_log, folder, fault):
    """Covers segment rotation and deletion. Without `hold_unsynced`, an unsynced mark survives."""
    folder.mkdir()
    nth, finished = 0, False
    while not finished:
        nth += 1
        file_faults.configure(f"{fault}={nth}+:EIO")
        acknowledged, log = 0, None
        try:
            log = open_log(folder / str(nth), marked=True)
            for index in range(1, 14):
                if index == 11:
                    log.add_snapshot(0, 9, 1, (1, 2, 3))
                append(log, index, 3000)
                acknowledged = index
            finished = True
        except errors.StorageError:
            pass
        file_faults.lose_power()
        if log is not None:
            log.close()
        file_faults.clear()
        with open_log(folder / str(nth), marked=True) as log:
            assert last_index(log) >= acknowledged
    assert nth > 20


def test_enospc_on_the_sync_mark_does_not_fail_the_append(written, open_log, folder):
    with open_log(marked=True) as log:
        append(log, 6)
        file_faults.configure("fail_write=2:ENOSPC")
        append(log, 7)
        assert reached(folder) == 7
        append(log, 8)
        assert reached(folder) == 9


def test_sync_mark_io_error_names_the_file(written, open_log, folder):
    with open_log(marked=True) as log:
        append(log, 6)
        file_faults.configure("fail_write=2:EIO")
        with pytest.raises(errors.StorageError) as caught:
            append(log, 7)
    assert (caught.value.path, caught.value.errno) == (str(folder / "reached"), errno.EIO)


@pytest.mark.parametrize("which", [0, -2])
@pytest.mark.parametrize("is_cut", [True, False])
def test_error_names_the_truncated_older_segment(open_log, folder, which, is_cut):
    with open_log(marked=True) as log:
        for index in range(1, 41):
            append(log, index, 1000)
    path = sorted(folder.glob("wal-*.log"))[which]
    end = damage.batches(path.read_bytes())[-4][0]
    size = path.stat().st_size
    os.truncate(path, end)
    if not is_cut:
        os.truncate(path, size)
    with pytest.raises(errors.CorruptLog) as caught:
        open_log(marked=True)
    assert (caught.value.path, caught.value.offset) == (str(path), end)
    assert ("shorter than its header says" in str(caught.value)) == is_cut
