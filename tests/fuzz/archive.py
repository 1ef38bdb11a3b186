"""Packs a directory's log segments into one input for the `log` target, omitting most trailing zeros."""

import struct
from pathlib import Path

HEAD = struct.Struct("<BHII")  # kind (0 = segment, 1 = wal.new), sequence, file size, payload size
ALIGNMENT = 64


def pack(folder: Path) -> bytes:
    chunks = []
    for path in sorted(folder.iterdir()):
        content = path.read_bytes()
        stored = content.rstrip(b"\0")
        stored = content[: len(stored) + -len(stored) % ALIGNMENT]  # the last record is padded with zeros
        if path.name == "wal.new":
            chunks.append(HEAD.pack(1, 0, len(content), len(stored)) + stored)
        elif path.name.startswith("wal-"):
            chunks.append(HEAD.pack(0, int(path.stem[4:], 16), len(content), len(stored)) + stored)
    return b"".join(chunks)
