"""What the admin page reads if a group fails in the middle of a request."""

import math

import pytest

from tenure._api.groups import SLOTS, slot_of
from tenure._observation.inspection import MissingInspection, RemoteInspection
from tenure._observation.merged import MergedInspection
from tenure._observation.service import is_secret
from tenure.errors import Timeout

KEYS = (b"b", b"a")  # one for each of two groups


class Group:
    """Has one key and no locks. If it `fails`, it answers everything except the query for its locks."""

    def __init__(self, *, fails=False):
        self.fails = fails

    def query(self, command, timeout_s):
        if command[0] != b"TENURE.HOLDERS":
            return [b"value"]
        if self.fails:
            raise Timeout("no answer")
        return []


def visible_values(inspection):
    values = [part.values([key])[0] for key, part in zip(KEYS, inspection.parts, strict=False)]
    return [None if is_secret(inspection, key) else value for key, value in zip(KEYS, values, strict=False)]


def inspect(*groups):
    return MergedInspection([RemoteInspection(group, math.inf) for group in groups])


def test_group_whose_marks_cannot_be_read_shows_no_value_and_the_others_still_do():
    assert [slot_of(key) * 2 // SLOTS for key in KEYS] == [0, 1]
    result = inspect(Group(), Group(fails=True)).read(lambda rest: (visible_values(rest), rest.missing))
    assert result == ([b"value", None], {1: "no answer"})


def test_copy_of_a_key_is_hidden_while_the_group_that_owns_it_is_missing():
    inspection = MergedInspection([RemoteInspection(Group(), math.inf), MissingInspection("down")])
    assert [is_secret(inspection, key) for key in KEYS] == [False, True]


def test_failure_of_the_only_group_is_an_error():
    with pytest.raises(Timeout):
        inspect(Group(fails=True)).read(visible_values)
