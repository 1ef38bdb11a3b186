"""What a directory remembers of the groups' time, and when that says nothing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tenure._storage.time_note import read_note, write_note

TAKEN, AHEAD = 1_000, -77


@pytest.fixture
def folder(tmp_path: Path) -> bytes:
    write_note(os.fsencode(tmp_path), 3, TAKEN, AHEAD)
    return os.fsencode(tmp_path)


def test_the_next_process_of_this_boot_reads_what_was_noted(folder: bytes) -> None:
    assert read_note(folder, 3, TAKEN) == read_note(folder, 3, TAKEN + 1) == AHEAD
    assert [read_note(folder, group, TAKEN + 1) for group in (0, 2, 4, 1000)] == [None] * 4
    write_note(folder, 0, TAKEN + 5, 12)
    write_note(folder, 3, TAKEN + 5, 13)
    assert [read_note(folder, group, TAKEN + 5) for group in (0, 3)] == [12, 13]


def test_a_clock_that_was_started_anew_makes_it_worthless(folder: bytes) -> None:
    assert read_note(folder, 3, TAKEN - 1) is None


def test_the_note_of_another_boot_is_none_and_is_replaced(folder: bytes) -> None:
    path = Path(os.fsdecode(folder)) / "time"
    note = bytearray(path.read_bytes())
    note[20] ^= 1  # of the boot's id
    path.write_bytes(note)
    assert read_note(folder, 3, TAKEN) is None
    write_note(folder, 1, TAKEN, 5)
    assert [read_note(folder, group, TAKEN) for group in (1, 3)] == [5, None]


@pytest.mark.parametrize("content", [b"", b"tenureTM", b"x" * 1000])
def test_what_is_no_note_is_replaced(tmp_path: Path, content: bytes) -> None:
    folder = os.fsencode(tmp_path)
    (tmp_path / "time").write_bytes(content)
    assert read_note(folder, 0, TAKEN) is None
    write_note(folder, 0, TAKEN, AHEAD)
    assert read_note(folder, 0, TAKEN) == AHEAD


def test_a_directory_that_cannot_be_written_is_no_problem(tmp_path: Path) -> None:
    folder = os.fsencode(tmp_path / "gone")
    write_note(folder, 0, TAKEN, AHEAD)
    assert read_note(folder, 0, TAKEN) is None
