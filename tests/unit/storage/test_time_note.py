"""Tests for the `time` file, which saves each group's time offset across restarts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tenure._storage.time_note import read_note, write_note

TAKEN, AHEAD = 1_000, -77


@pytest.fixture
def folder(tmp_path: Path) -> bytes:
    write_note(os.fsencode(tmp_path), 3, TAKEN, AHEAD)
    return os.fsencode(tmp_path)


def test_time_offset_round_trips_per_group(folder: bytes) -> None:
    assert read_note(folder, 3, TAKEN) == read_note(folder, 3, TAKEN + 1) == AHEAD
    assert [read_note(folder, group, TAKEN + 1) for group in (0, 2, 4, 1000)] == [None] * 4
    write_note(folder, 0, TAKEN + 5, 12)
    write_note(folder, 3, TAKEN + 5, 13)
    assert [read_note(folder, group, TAKEN + 5) for group in (0, 3)] == [12, 13]


def test_time_offset_is_ignored_if_the_clock_went_backwards(folder: bytes) -> None:
    assert read_note(folder, 3, TAKEN - 1) is None


def test_time_file_from_another_boot_is_ignored_and_replaced(folder: bytes) -> None:
    path = Path(os.fsdecode(folder)) / "time"
    note = bytearray(path.read_bytes())
    note[20] ^= 1  # change the boot id
    path.write_bytes(note)
    assert read_note(folder, 3, TAKEN) is None
    write_note(folder, 1, TAKEN, 5)
    assert [read_note(folder, group, TAKEN) for group in (1, 3)] == [5, None]


@pytest.mark.parametrize("content", [b"", b"tenureTM", b"x" * 1000])
def test_malformed_time_file_is_ignored_and_replaced(tmp_path: Path, content: bytes) -> None:
    folder = os.fsencode(tmp_path)
    (tmp_path / "time").write_bytes(content)
    assert read_note(folder, 0, TAKEN) is None
    write_note(folder, 0, TAKEN, AHEAD)
    assert read_note(folder, 0, TAKEN) == AHEAD


def test_failure_to_write_the_time_file_is_ignored(tmp_path: Path) -> None:
    folder = os.fsencode(tmp_path / "gone")
    write_note(folder, 0, TAKEN, AHEAD)
    assert read_note(folder, 0, TAKEN) is None


@pytest.mark.uninstrumented  # a sanitizer needs descriptors at exit
def test_outdated_note_is_removed_if_it_cannot_be_rewritten(tmp_path: Path) -> None:
    folder = os.fsencode(tmp_path)
    write_note(folder, 0, TAKEN, AHEAD)
    program = f"""
import resource
from tenure._storage.time_note import write_note
resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
write_note({folder!r}, 0, {TAKEN}, 5)
"""
    subprocess.run([sys.executable, "-c", program], check=True)
    assert read_note(folder, 0, TAKEN) is None
