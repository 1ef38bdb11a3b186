"""Recovery reads ahead, and still finds the same entries and reports the same errors."""

import errno

import pytest

from tenure import errors
from tenure._dev import file_faults

SEGMENT_BYTES = 1 << 20


def write(log, sizes):
    """Write one batch for each size, and return the payloads."""
    payloads = [bytes([number % 251]) * size for number, size in enumerate(sizes)]
    for index, payload in enumerate(payloads, 1):
        log.add(1, entries=[(1, index, payload)])
        log.flush()
    return payloads


@pytest.fixture
def open_large(open_log):
    return lambda: open_log(segment_bytes=SEGMENT_BYTES, sync=False)


def recovered(log):
    return [entry.data for entry in log.recovered()[1].entries]


def test_small_batches_share_their_reads(open_large):
    with open_large() as log:
        payloads = write(log, [20] * 2000)
    file_faults.configure("short_write=1000000")  # only enables call counting
    before = file_faults.calls()["read"]
    assert recovered(open_large()) == payloads
    assert file_faults.calls()["read"] - before < 50


def test_batches_of_any_size_are_recovered_across_buffers_and_segments(open_large):
    with open_large() as log:
        payloads = write(log, [1 + number * 7919 % 20_000 for number in range(400)])
    assert recovered(open_large()) == payloads


def test_failure_to_read_ahead_is_not_an_error(open_large):
    with open_large() as log:
        payloads = write(log, [1000] * 100)
    file_faults.configure("fail_read=5:EIO")
    assert recovered(open_large()) == payloads
    assert file_faults.calls()["read"] > 100, "the failing range was read again and again"


def test_single_failed_read_is_either_repeated_or_reported(open_large):
    with open_large() as log:
        payloads = write(log, [1000, 20_000, 1000] * 3)

    def outcome(failing):
        file_faults.configure(f"fail_read={failing}:EIO")
        try:
            with open_large() as log:
                return "complete" if recovered(log) == payloads else "entries are missing"
        except errors.StorageError as error:
            return error.errno

    assert outcome(1_000_000) == "complete"
    assert {outcome(failing) for failing in range(1, file_faults.calls()["read"] + 1)} == {"complete", errno.EIO}
