"""Writes log segments, and finds the batches in them."""

import struct

from tenure._storage.wal import crc32c

HEADER, BATCH = 128, 64
SMALL = 16384


def only_segment(folder):
    (path,) = folder.glob("wal-*.log")
    return path


def files(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.name not in {"lock", "identity"}}


def batches(data):
    """The (offset, end) of each batch of an intact segment."""
    at, found = HEADER, []
    while data[at : at + 4] == b"BTCH":
        (body,) = struct.unpack_from("<Q", data, at + 32)
        found.append((at, at + BATCH + body))
        at += BATCH + body
    return found


def seal_header(data, offset=0, size=HEADER):
    """Recompute the header's checksum."""
    head = data[offset : offset + size]
    struct.pack_into("<I", data, 12, crc32c(head[16:], crc32c(head[:12])))


def write(open_log, count=5, size=40):
    with open_log() as log:
        for i in range(1, count + 1):
            log.add(3, hard=(1, 2, i, 4), entries=[(1, i, bytes([i]) * size)])
            log.flush()


def indexes(log):
    found = log.recovered().get(3)
    return [entry.index for entry in found.entries] if found else []


def many_segments(open_log, count=60):
    with open_log() as log:
        for i in range(1, count + 1):
            log.add(3, hard=(1, 2, i, 4), entries=[(1, i, bytes(1000))])
            log.flush()
        return log.segments


def fill_one_segment(log):
    """Fill the first segment with entries of group 3, and return their count."""
    count = 0
    while log.tail + 2000 < SMALL * 7 // 8:
        count += 1
        log.add(3, entries=[(1, count, bytes(1000))])
        log.flush()
    assert log.segments == 1
    return count
