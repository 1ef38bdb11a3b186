"""Recognizes file formats that users may mistake for an RDB dump, and explains how to import their data."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tenure.migration.connection import display_name

if TYPE_CHECKING:
    from pathlib import Path

HEAD_BYTES = 512
LOAD_THE_LOG = (
    "import from the server that writes it, or start Redis with `--appendonly yes` on a copy of the whole log "
    "and import from there"
)
UNPACK = "unpack it with `{}`, and import the .rdb file"
FORMATS = (
    (rb"(#[^\r]*\r\n)*\*\d+\r\n\$", f"an append-only log: {LOAD_THE_LOG}"),
    (rb"file .+ seq \d+ type ", f"the manifest of an append-only log: {LOAD_THE_LOG}"),
    (rb"PK\x03\x04.{26}snap-", "a ZIP archive in the `tenure backup` format: use `tenure restore`"),
    (rb"PK(\x03\x04|\x05\x06)", "a ZIP archive: " + UNPACK.format("unzip")),
    (rb".{257}ustar", "a tar archive: " + UNPACK.format("tar -xf")),
    (rb"7z\xbc\xaf", "a 7-Zip archive: " + UNPACK.format("7z x")),
    (rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18", "compressed by zstd: " + UNPACK.format("zstd -d")),
    (rb"\xfd7zXZ\x00", "compressed by xz: " + UNPACK.format("xz -d")),
    (rb"BZh[1-9]", "compressed by bzip2: " + UNPACK.format("bzip2 -d")),
    (rb"\x04\x22\x4d\x18", "compressed by lz4: " + UNPACK.format("lz4 -d")),
    (rb"\x1f\x8b", "compressed by gzip more than once: " + UNPACK.format("gzip -d")),
)


def format_of(head: bytes) -> str | None:
    """Identify a file by its first bytes. Returns a description with advice, or None for an unknown format."""
    return next((text for pattern, text in FORMATS if re.match(pattern, head, re.DOTALL)), None)


def why_no_file(path: Path, name: str) -> str:
    """Explain why the source is not a regular file. `name` is the path as the operator typed it."""
    if not path.exists():
        return f"{display_name(name)} is neither a file nor an address like redis://127.0.0.1:6379"
    if not path.is_dir():
        return f"{name} is a pipe or a device, but the import must read the dump several times: save it to a file first"
    # Look for an append-only log first. If the directory also has a dump, the log is the more recent of the two.
    if any(path.glob("*.aof")) or any(path.glob("*.manifest")) or any(path.glob("*/*.aof.manifest")):
        return f"{name} is a directory with an append-only log: {LOAD_THE_LOG}"
    if (path / "identity").exists():
        return f"{name} is the directory of a tenure member: start the member, and import from its Redis address"
    dumps = sorted([*path.glob("*.rdb"), *path.glob("*.rdb.gz")])
    return f"{name} is a directory: specify a dump file" + (f", such as {dumps[0]}" if dumps else "")
