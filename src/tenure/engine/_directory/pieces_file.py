"""The file format for state machine snapshots that are written from Python.

A file consists of MAGIC, the chunks (each with an 8-byte length prefix), and a SHA-256 digest of all preceding bytes.
"""

import hashlib
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tenure.engine._directory.members_file import replace_file
from tenure.errors import StorageError

MAGIC = b"tenureI1"
DIGEST_BYTES = 32
BLOCK_BYTES = 8 << 20


def write(path: Path, pieces: list[bytes], *, sync: bool, check_time: Callable[[], None] = lambda: None) -> None:
    """Replace the file, calling `check_time` between blocks. Raises `StorageError` if writing or syncing fails."""
    replace_file(path, encode_blocks(pieces, check_time), sync=sync, mode=0o600)


def encode_blocks(pieces: list[bytes], check_time: Callable[[], None]) -> Iterator[bytes]:
    digest, block = hashlib.sha256(), bytearray(MAGIC)
    for piece in pieces:
        block += len(piece).to_bytes(8, "little")
        for offset in range(0, len(piece), BLOCK_BYTES):
            block += memoryview(piece)[offset : offset + BLOCK_BYTES]
            if len(block) >= BLOCK_BYTES:
                check_time()
                digest.update(block)
                yield bytes(block)
                block.clear()
    digest.update(block)
    yield bytes(block) + digest.digest()


def read(path: Path, remedy: str = "delete it") -> list[bytes] | None:
    """Return the chunks, or None if the file is missing. Raises `StorageError` if it is damaged."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error}", path=str(path), errno=error.errno) from error
    content = memoryview(data)[:-DIGEST_BYTES]
    if not data.startswith(MAGIC) or hashlib.sha256(content).digest() != data[-DIGEST_BYTES:]:
        raise StorageError(f"{path} is damaged: {remedy}", path=str(path))
    pieces, offset = [], len(MAGIC)
    while offset < len(content):
        end = offset + 8 + int.from_bytes(content[offset : offset + 8], "little")
        pieces.append(bytes(content[offset + 8 : end]))
        offset = end
    return pieces
