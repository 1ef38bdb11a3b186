"""The file `initial-state` in a data directory: the snapshot of a Python state machine before the first command.

    MAGIC;  each piece after its size in 8 bytes;  the SHA-256 of all that

Releases up to 39ca597c ignore the file. Only the process that has locked the directory may use it.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

from tenure.engine._directory.members_file import replace_file
from tenure.errors import StorageError

__all__ = ["FILE_NAME", "read", "write"]

FILE_NAME = "initial-state"
MAGIC = b"tenureI1"
DIGEST_BYTES = 32


def write(directory: str | Path, pieces: list[bytes], *, sync: bool) -> None:
    """Replace the file. Raises `StorageError` if it could not be made durable."""
    content = b"".join([MAGIC, *(part for piece in pieces for part in (len(piece).to_bytes(8, "little"), piece))])
    replace_file(Path(directory) / FILE_NAME, content + hashlib.sha256(content).digest(), sync=sync, mode=0o600)


def read(directory: str | Path) -> list[bytes] | None:
    """Return the pieces; None if there is no file. Raises `StorageError` if it is damaged."""
    path = Path(directory) / FILE_NAME
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error}", path=str(path), errno=error.errno) from error
    content = data[:-DIGEST_BYTES]
    if not content.startswith(MAGIC) or hashlib.sha256(content).digest() != data[-DIGEST_BYTES:]:
        raise StorageError(
            f"{path} is damaged: delete it, and start with a new state machine in its original initial state",
            path=str(path),
        )
    pieces, offset = [], len(MAGIC)
    while offset < len(content):
        end = offset + 8 + int.from_bytes(content[offset : offset + 8], "little")
        pieces.append(content[offset + 8 : end])
        offset = end
    return pieces
