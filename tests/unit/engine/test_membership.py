"""Tests how the outcome of a membership change is reported."""

import uuid

import pytest

from tenure.engine._directory.members_file import Roster
from tenure.engine._membership.changes import GroupMembership
from tenure.engine.protocol import Change, MemberChange
from tenure.errors import Closed, OutcomeUnknown, Overloaded, Timeout

NEVER = -1


class FakeCore:
    """A fake leader whose `members` succeeds once and then raises `then`."""

    def __init__(self, then: Exception) -> None:
        self.then = then
        self.asked = 0

    def members(self, deadline_ns):
        self.asked += 1
        if self.asked > 1:
            raise self.then
        return {
            "index": 1, "last_index": 5, "auto_leave": False, "voters": (1, 2, 3), "outgoing": (), "learners": (),
            "learners_next": (), "progress": {}, "caught_up": {}, "roster": [],
        }  # fmt: skip

    member_id = 1

    def gauges(self):
        return {"leader": 1}


@pytest.mark.parametrize("then", [Overloaded("full", limit="submissions"), Timeout("late"), Closed("closed")])
def test_error_after_a_change_is_appended_raises_outcome_unknown(tmp_path, then):
    """A definite error would mislead the caller, because the change still takes effect."""
    group = GroupMembership(
        FakeCore(then), tmp_path, Roster(uuid.uuid4(), (1, 2, 3)), sync=False, settle_s=1.0
    )  # fmt: skip

    def call(*_):
        return 0, 6, 2, 1, None

    with pytest.raises(OutcomeUnknown) as unknown:
        group.change([MemberChange(Change.REMOVE, 3)], call, lambda *_: AssertionError(), lambda _: None, NEVER)
    assert unknown.value.__cause__ is then
