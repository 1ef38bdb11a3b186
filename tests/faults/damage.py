"""Helpers that corrupt log files the way disk faults and power cuts do. See `format.hpp` for the layout."""

import hashlib
import struct
from pathlib import Path

HEADER_BYTES = 128
BATCH_BYTES = 64
MAGIC = b"BTCH"


def newest_segment(directory: Path) -> Path:
    return max(directory.glob("wal-*.log"))


def batches(data: bytes) -> list[tuple[int, int]]:
    """The start and end of every batch in a segment."""
    at, found = HEADER_BYTES, []
    while data[at : at + 4] == MAGIC:
        (body_bytes,) = struct.unpack_from("<Q", data, at + 32)
        found.append((at, at + BATCH_BYTES + body_bytes))
        at = found[-1][1]
    return found


def synced_below(data: bytes) -> int:
    """Return the synced offset recorded in the last batch."""
    return struct.unpack_from("<Q", data, batches(data)[-1][0] + 24)[0]


def flip_a_byte(path: Path) -> int:
    """Damage a record in the middle of the synced data. Returns the offset of the byte."""
    data = bytearray(path.read_bytes())
    found = [(begin, end) for begin, end in batches(data) if end <= synced_below(data) and end - begin > BATCH_BYTES]
    begin, end = found[len(found) // 2]
    offset = begin + BATCH_BYTES + (end - begin - BATCH_BYTES) // 2
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([data[offset] ^ 0x10]))
    return offset


def tear(path: Path) -> int:
    """Append half a batch after the synced data, as a power cut would. Returns its offset."""
    data = path.read_bytes()
    begin, end = batches(data)[-1]
    torn = bytearray(data[begin:end])
    struct.pack_into("<QQ", torn, 16, end, end)
    with path.open("r+b") as file:
        file.seek(end)
        file.write(torn[: len(torn) // 2])
    return end


def fingerprint(directory: Path, *, but: set[str]) -> dict[str, str]:
    """Return the SHA-256 of each file, by relative path."""
    return {
        str(path.relative_to(directory)): hashlib.sha256(path.read_bytes()).hexdigest()
        for path in sorted(directory.rglob("*"))
        if path.is_file() and path.name not in but
    }


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def flip(path: Path, offset: int) -> None:
    overwrite(path, offset, bytes([path.read_bytes()[offset] ^ 4]))


def flip_in(directory: Path, text: bytes) -> Path:
    """Corrupt the last batch that contains `text`. Returns the segment's path."""
    path = max(one for one in directory.glob("wal-*.log") if text in one.read_bytes())
    flip(path, path.read_bytes().rindex(text))
    return path


def start_of_batch(path: Path, text: bytes) -> int:
    data = path.read_bytes()
    return data.rindex(MAGIC, 0, data.rindex(text))


def zero_from(directory: Path, text: bytes) -> None:
    """Zero the log from the last batch that contains `text`, as if the rest had never been written."""
    path = newest_segment(directory)
    begin = start_of_batch(path, text)
    overwrite(path, begin, bytes(path.stat().st_size - begin))
