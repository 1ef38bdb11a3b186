"""Recognizes file formats that users may mistake for an RDB dump, and explains how to import their data."""

import re
lazy from pathlib import Path

from tenure.migration.connection import display_name

HEAD_BYTES = 512
LOAD_AOF_HINT = (
    "import from the server that writes it, or start Redis with `--appendonly yes` on a copy of the whole log "
    "and import from there"
)
UNPACK_HINT = "unpack it with `{}`, and import the .rdb file"
FORMATS = (
    (rb"(#[^\r]*\r\n)*\*\d+\r\n\$", f"an append-only log: {LOAD_AOF_HINT}"),
    (rb"file .+ seq \d+ type ", f"the manifest of an append-only log: {LOAD_AOF_HINT}"),
    (rb"PK\x03\x04.{26}snap-", "a ZIP archive in the `tenure backup` format: use `tenure restore`"),
    (rb"PK(\x03\x04|\x05\x06)", "a ZIP archive: " + UNPACK_HINT.format("unzip")),
    (rb".{257}ustar", "a tar archive: " + UNPACK_HINT.format("tar -xf")),
    (rb"7z\xbc\xaf", "a 7-Zip archive: " + UNPACK_HINT.format("7z x")),
    (rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18", "compressed by zstd: " + UNPACK_HINT.format("zstd -d")),
    (rb"\xfd7zXZ\x00", "compressed by xz: " + UNPACK_HINT.format("xz -d")),
    (rb"BZh[1-9]", "compressed by bzip2: " + UNPACK_HINT.format("bzip2 -d")),
    (rb"\x04\x22\x4d\x18", "compressed by lz4: " + UNPACK_HINT.format("lz4 -d")),
    (rb"\x1f\x8b", "compressed by gzip more than once: " + UNPACK_HINT.format("gzip -d")),
)


def identify_format(head: bytes) -> str | None:
    """Identify a file by its first bytes. Returns a description with advice, or None for an unknown format."""
    return next((text for pattern, text in FORMATS if re.match(pattern, head, re.DOTALL)), None)


def explain_not_a_file(path: Path, name: str) -> str:
    """Explain why the source is not a regular file. `name` is the path as the operator typed it."""
    if not path.exists():
        return f"{display_name(name)} is neither a file nor an address like redis://127.0.0.1:6379"
    if not path.is_dir():
        return f"{name} is a pipe or a device, but the import must read the dump several times: save it to a file first"
    # Look for an append-only log first. If the directory also has a dump, the log is the more recent of the two.
    if any(path.glob("*.aof")) or any(path.glob("*.manifest")) or any(path.glob("*/*.aof.manifest")):
        return f"{name} is a directory with an append-only log: {LOAD_AOF_HINT}"
    if (path / "identity").exists():
        return f"{name} is the directory of a tenure member: start the member, and import from its Redis address"
    dumps = sorted([*path.glob("*.rdb"), *path.glob("*.rdb.gz")])
    return f"{name} is a directory: specify a dump file" + (f", such as {dumps[0]}" if dumps else "")
