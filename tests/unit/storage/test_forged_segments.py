"""Recovery checks that only matter when the checksums are valid, such as after a misplaced write or a writer's bug."""

import struct

import pytest

from tenure import errors
from tenure._storage.wal import crc32c

from .segments import BATCH, batches, files, indexes, many_segments, only_segment, seal_header, write

GROUP = 3
HARD_STATE, ENTRY, SNAPSHOT, LAST_INDEX, UNKNOWN = 1, 2, 3, 4, 99
MAX_MEMBERS = 32
BATCH_FIELDS = {
    "checksum": ("<I", 4),
    "body_bytes": ("<Q", 32),
    "number": ("<Q", 40),
    "previous": ("<I", 48),
    "body_checksum": ("<I", 52),
    "record_count": ("<I", 56),
}


def get_field(data, batch, name):
    layout, offset = BATCH_FIELDS[name]
    return struct.unpack_from(layout, data, batch + offset)[0]


def set_field(data, batch, name, value):
    layout, offset = BATCH_FIELDS[name]
    struct.pack_into(layout, data, batch + offset, value)


def reseal_batch(data, batch, **fields):
    """Change header fields of the batch at this offset, and recompute its checksums."""
    for name, value in fields.items():
        set_field(data, batch, name, value)
    body = data[batch + BATCH :][: get_field(data, batch, "body_bytes")]
    set_field(data, batch, "body_checksum", crc32c(body, get_field(data, batch, "previous")))
    set_field(data, batch, "checksum", crc32c(data[batch + 8 : batch + BATCH]))


def record(kind, payload):
    return struct.pack("<IHBBII", len(payload), kind, 0, 0, GROUP, 0) + payload


def snapshot_record(index=2, term=1, counts=(0, 0, 0, 0), ids=0):
    return record(SNAPSHOT, struct.pack(f"<QQ4HQ{ids}Q", index, term, *counts, 0, *range(1, ids + 1)))


def replace_batch(path, position, records):
    """Replace a batch's records, and erase all later batches. Returns the batch's offset."""
    data = bytearray(path.read_bytes())
    batch, body = batches(data)[position][0], b"".join(records)
    data[batch + BATCH :] = body.ljust(len(data) - batch - BATCH, b"\0")
    reseal_batch(data, batch, body_bytes=len(body), record_count=len(records))
    path.write_bytes(data)
    return batch


@pytest.fixture
def segment(open_log, folder):
    """The only segment of a log with entries 1 to 5, each in its own batch."""
    write(open_log)
    return only_segment(folder)


def test_well_formed_forged_record_is_accepted(segment, open_log):
    replace_batch(segment, -1, [snapshot_record(counts=(3, 0, 0, 0), ids=3)])
    assert indexes(open_log()) == [3, 4]


INVALID_RECORDS = {
    "too many voters": [snapshot_record(counts=(MAX_MEMBERS + 1, 0, 0, 0), ids=MAX_MEMBERS + 1)],
    "missing voter": [snapshot_record(counts=(1, 0, 0, 0))],
    "missing outgoing voter": [snapshot_record(counts=(0, 1, 0, 0))],
    "missing learner": [snapshot_record(counts=(0, 0, 1, 0))],
    "missing future learner": [snapshot_record(counts=(0, 0, 0, 1))],
    "surplus member": [snapshot_record(ids=1)],
    "snapshot of a truncated entry": [record(ENTRY, struct.pack("<QQ", 2, 2)), snapshot_record(index=4)],
    "snapshot with the wrong term": [snapshot_record(term=2)],
    "snapshot older than the previous one": [snapshot_record(index=3), snapshot_record(index=2)],
    "short hard state": [record(HARD_STATE, bytes(24))],
    "long last index": [record(LAST_INDEX, bytes(16))],
    "unknown kind, sized like a last index": [record(UNKNOWN, bytes(8))],
    "unknown kind, sized like a hard state": [record(UNKNOWN, bytes(64))],
}


@pytest.mark.parametrize("case", INVALID_RECORDS)
def test_invalid_record_is_reported_as_corruption(segment, open_log, folder, case):
    offset = replace_batch(segment, -1, INVALID_RECORDS[case])
    before = files(folder)
    with pytest.raises(errors.CorruptLog) as caught:
        open_log()
    assert caught.value.offset == offset
    assert files(folder) == before


def test_snapshot_log_mismatch_is_rejected_before_repair(segment, open_log, folder):
    replace_batch(segment, -1, [record(LAST_INDEX, struct.pack("<Q", 9))])
    (folder / "wal.new").touch()
    with pytest.raises(errors.StorageError, match="not a complete"):
        open_log()
    assert (folder / "wal.new").exists()


def test_later_segment_starting_below_snapshot_index_is_corrupt(open_log, folder):
    """This is valid only in the oldest segment. Elsewhere, it would drop all later entries."""
    many_segments(open_log)
    replace_batch(max(folder.glob("wal-*.log")), 0, [snapshot_record(), record(ENTRY, struct.pack("<QQ", 1, 1))])
    with pytest.raises(errors.CorruptLog):
        open_log()


@pytest.mark.parametrize(
    ("field", "bits"), [("previous", 1), ("number", 1), ("body_bytes", 1), ("body_bytes", 1 << 62)]
)
def test_last_batch_with_an_inconsistent_header_is_not_replayed(segment, open_log, field, bits):
    data = bytearray(segment.read_bytes())
    batch = batches(data)[-1][0]
    reseal_batch(data, batch, **{field: get_field(data, batch, field) ^ bits})
    segment.write_bytes(data)
    log = open_log()
    assert (indexes(log), log.torn_offset) == ([1, 2, 3, 4], batch)


@pytest.mark.parametrize(
    ("offset", "value", "error"),
    [(0, 0, errors.CorruptLog), (40, 2, errors.ForeignCluster), (56, 1 << 63, errors.CorruptLog)],
    ids=["magic", "sequence", "capacity"],
)
def test_segment_with_an_invalid_header_field_is_refused(segment, open_log, offset, value, error):
    data = bytearray(segment.read_bytes())
    struct.pack_into("<Q", data, offset, value)
    seal_header(data)
    (previous,) = struct.unpack_from("<I", data, 12)
    for batch, _ in batches(data):
        reseal_batch(data, batch, previous=previous)
        previous = get_field(data, batch, "checksum")
    segment.write_bytes(data)
    with pytest.raises(error):
        open_log()
