"""Tests for operator notices about versions and clocks."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from tenure._version import __version__
from tenure.engine._directory import version_file
from tenure.engine._membership.status import Claim, Handshake, Other, Refusal, Report, Situation, notices_of
from tenure.engine._notices import wall_clock
from tenure.engine._runtime.events import EVENT_BACKLOG, Leadership

MEMBER, OTHER = 1, 2


def told(refused_here: Handshake) -> str:
    other = Other(0, 0, refused_here, 0, False, 1, False, False, 0, True)
    (notice,) = notices_of(Report(Situation.BELONGS, (), {OTHER: other}), MEMBER, None)
    assert notice.members == (OTHER,)
    return notice.message


def test_version_mismatch_notice_names_the_member_to_upgrade() -> None:
    assert "runs an older version" in told(Handshake.OLDER)
    assert told(Handshake.OLDER).endswith("upgrade member 2")
    assert "runs a newer version" in told(Handshake.NEWER)
    assert told(Handshake.NEWER).endswith("upgrade member 1")


def test_refused_voter_is_not_told_to_stop() -> None:
    voter = Other(0, 0, Handshake.MEMBER, 0, False, 1, False, False, 0, True, is_voter=True)
    (notice,) = notices_of(Report(Situation.BELONGS, (), {OTHER: voter}), MEMBER, None)
    assert notice.message.endswith("list member 2 in the settings of member 1, and restart member 1")


def test_resolved_notice_repeats_the_problem_without_the_advice() -> None:
    plain = Other(0, 0, 0, 0, False, 1, False, False, 0, True)
    others = [plain._replace(groups=2), plain._replace(other_group=True)]
    others += [plain._replace(refusal=refusal) for refusal in Refusal]
    others += [plain._replace(claim=claim) for claim in Claim]
    others += [plain._replace(refused_here=Handshake.MEMBER, removed=True)]
    others += [plain._replace(refused_there=Handshake.MEMBER, expected_id=MEMBER + 1)]
    others += [
        plain._replace(refused_here=why, refused_there=why, alive=alive) for why in Handshake for alive in (False, True)
    ]
    found = {}
    for situation in Situation:
        found |= notices_of(Report(situation, (), dict(enumerate(others, OTHER))), MEMBER, None)
    assert {"founds", "outside", "lost_disk", "copied", "refuses", "refused"} <= {notice.code for notice in found}
    for notice, problem in found.items():
        assert notice.message.startswith(problem)
        assert "|" not in notice.message
        assert not re.search(r"`|\b(add|stop|start|upgrade|compare|keep|see|needs)\b", problem)


@pytest.mark.parametrize(
    ("situation", "expected_id", "other_group", "is_replaced"),
    [
        (Situation.BELONGS, 5, False, True),
        (Situation.REMOVED, 5, False, True),
        (Situation.BELONGS, 3, False, False),  # a lagging peer still dials this member's predecessor
        (Situation.BELONGS, 5, True, False),
        (Situation.OUTSIDE, 5, False, False),
    ],
)
def test_member_reports_a_replacement_only_if_its_group_expects_a_later_id(
    situation: Situation, expected_id: int, other_group: bool, is_replaced: bool
) -> None:
    other = Other(0, 0, Handshake.TARGET, Handshake.MEMBER, False, 0, False, other_group, 0, False)
    found = notices_of(Report(situation, (), {OTHER: other._replace(expected_id=expected_id)}), 4, None)
    assert any("was replaced by member" in notice.message for notice in found) == is_replaced


def test_backlog_warning_mentions_pauses_as_a_possible_cause(caplog: pytest.LogCaptureFixture) -> None:
    Leadership(SimpleNamespace(member_id=MEMBER), None).handle(EVENT_BACKLOG, 0, 1, 0, 0)
    assert "if members were paused or suspended, there is nothing to do; otherwise check" in caplog.text


def clock_warnings(monkeypatch: pytest.MonkeyPatch, *checks: tuple[float, float]) -> list[str]:
    """Return the last notices. Each check has how far the wall clock, and the group's date, are ahead of the truth."""
    now = SimpleNamespace(s=0.0, wall_s=0.0, date_s=0.0)
    monkeypatch.setattr(wall_clock, "KeyValueMachine", SimpleNamespace)
    monkeypatch.setattr(wall_clock, "time", SimpleNamespace(time_ns=lambda: (now.s + now.wall_s) * 1e9))
    monkeypatch.setattr(wall_clock, "now_s", lambda: now.s)
    machine = SimpleNamespace(date_ms=lambda: (now.s + now.date_s) * 1000)
    monitor = wall_clock.ClockMonitor(MEMBER, machine, lambda: True)
    for now.wall_s, now.date_s in checks:
        now.s += 0.5
        monitor.check()
    return [notice.message for notice in monitor.notices()]


@pytest.mark.parametrize(("ahead_s", "words"), [(3.0, "3.0 s ahead of"), (-3600.0, "3600.0 s behind")])
def test_lasting_wall_clock_skew_produces_a_notice(monkeypatch: pytest.MonkeyPatch, ahead_s: float, words: str) -> None:
    assert words in clock_warnings(monkeypatch, (0, 0), *[(ahead_s, 0)] * 5)[0]
    assert not clock_warnings(monkeypatch, (0, 0), (ahead_s, 0))
    assert not clock_warnings(monkeypatch, *[(ahead_s, 0)] * 5, (0.5, 0))


def test_setback_of_the_groups_time_produces_a_notice_only_if_it_is_never_corrected(monkeypatch) -> None:
    assert not clock_warnings(monkeypatch, (0, 0), *[(0, -30)] * 140)
    assert clock_warnings(monkeypatch, (0, 0), *[(0, -30)] * 180)
    assert clock_warnings(monkeypatch, (0, 0), *[(5, -30)] * 5), "the setback does not explain all of it"


def test_version_file_records_the_last_version_to_write(tmp_path: Path) -> None:
    assert version_file.written_by(tmp_path) is None
    (tmp_path / version_file.FILE_NAME).write_text("0.0.1\n")
    assert version_file.written_by(tmp_path) == "0.0.1"
    version_file.note_build(tmp_path, sync=False)
    assert version_file.written_by(tmp_path) == __version__
    (tmp_path / version_file.FILE_NAME).write_bytes(b"\xff\xfe")
    assert version_file.written_by(tmp_path) is None
