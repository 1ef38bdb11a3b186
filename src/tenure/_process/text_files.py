"""Reads small text files that users name, without running out of memory if they name the wrong file."""

import errno
import io
from pathlib import Path

MAX_CREDENTIAL_BYTES = 64 << 10


def read_text(path: str | Path, max_bytes: int = MAX_CREDENTIAL_BYTES) -> str:
    """Return the text of a file or pipe, without any byte-order mark.

    Raises:
        OSError: the file cannot be read, or is larger than `max_bytes`.
        UnicodeDecodeError: the file is not UTF-8.
    """
    with Path(path).open("rb") as file:
        content = file.read(max_bytes + 1)
    if len(content) > max_bytes:
        raise OSError(errno.EFBIG, f"it exceeds the limit of {max_bytes >> 10:,} KiB: check the file name")
    return io.StringIO(content.decode("utf-8-sig"), newline=None).read()
