"""What an operator is told about versions and clocks: which member is meant, and what to do."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tenure._store.machine import KeyValueMachine
from tenure._version import __version__
from tenure.engine._directory import version_file
from tenure.engine._membership.status import Handshake, Other, Report, Situation, notices_of
from tenure.engine._runtime.wall_clock import clock_notices

MEMBER, OTHER = 1, 2


def told(refused_here: Handshake) -> str:
    other = Other(0, 0, refused_here, 0, False, 1, False, False, 0, True)
    (notice,) = notices_of(Report(Situation.BELONGS, (), {OTHER: other}), MEMBER, None)
    assert notice.members == (OTHER,)
    return notice.message


def test_the_member_to_upgrade_is_named() -> None:
    assert "runs an older version" in told(Handshake.OLDER)
    assert told(Handshake.OLDER).endswith("upgrade member 2")
    assert "runs a newer version" in told(Handshake.NEWER)
    assert told(Handshake.NEWER).endswith("upgrade member 1")


@pytest.mark.parametrize(("ahead_s", "words"), [(0.5, None), (3.0, "3.0 s ahead of"), (-3600.0, "3600.0 s behind")])
def test_a_wall_clock_that_is_off_is_told(monkeypatch: pytest.MonkeyPatch, ahead_s: float, words: str | None) -> None:
    machine = KeyValueMachine()
    right = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: right() + int(ahead_s * 1e9))
    found = clock_notices(MEMBER, machine)
    assert [one.code for one in found] == (["clock"] if words else [])
    assert all(str(words) in one.message for one in found)
    assert clock_notices(MEMBER, object()) == (), "a machine without a date"


def test_a_directory_says_which_version_wrote_to_it_last(tmp_path: Path) -> None:
    assert version_file.written_by(tmp_path) is None
    (tmp_path / version_file.FILE_NAME).write_text("0.0.1\n")
    assert version_file.written_by(tmp_path) == "0.0.1"
    version_file.note_build(tmp_path, sync=False)
    assert version_file.written_by(tmp_path) == __version__
    (tmp_path / version_file.FILE_NAME).write_bytes(b"\xff\xfe")
    assert version_file.written_by(tmp_path) is None
