"""The versions and cursors of a store with several groups."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenure._api.changes import ALL_CHANGES
from tenure._api.versions import UNKNOWN, parse_cursor, store_cursor, store_version
from tenure.errors import InvalidArgument

versions = st.integers(0, 1 << 55)
positions = st.lists(st.tuples(versions, st.integers(0, ALL_CHANGES)), min_size=2, max_size=16)


def test_format_stays_as_programs_have_stored_it():
    assert f"{store_version([1, UNKNOWN, 258]):x}" == "400000002000000000000010361296469"


def test_version_and_cursor_of_one_group_stay_plain():
    assert (type(version := store_version([7])), version) == (int, 7)
    assert (parse_cursor(7), parse_cursor([7, 2])) == ([(7, ALL_CHANGES)], [(7, 2)])


@given(positions)
def test_cursor_survives_json(wanted):
    cursor = json.loads(json.dumps(store_cursor(wanted)))
    assert parse_cursor(cursor) == wanted
    assert parse_cursor(cursor[0]) == [(version, ALL_CHANGES) for version, _ in wanted]


@given(positions)
def test_rounded_cursor_has_no_positions_and_never_becomes_null(wanted):
    version, numbers = store_cursor(wanted)
    for rounded in ([int(float(version)), numbers], [version, int(float(numbers))]):  # raises where JSON has null
        assert parse_cursor(rounded) == [] or rounded == [version, numbers]
    with pytest.raises(InvalidArgument, match="after"):
        parse_cursor(float(version))


@given(positions, st.data())
def test_cursor_grows_with_any_group_also_as_plain_numbers(before, data):
    group = data.draw(st.integers(0, len(before) - 1))
    later = data.draw(st.tuples(st.integers(0, 1 << 56), st.integers(0, ALL_CHANGES)))
    cursors = [store_cursor([*before[:group], one, *before[group + 1 :]]) for one in sorted({before[group], later})]
    for ordered in (cursors, json.loads(json.dumps(cursors))):
        assert ordered[0] < ordered[-1] or len(ordered) == 1


@pytest.mark.parametrize(
    ("change", "is_old"), [([UNKNOWN, 5], True), ([UNKNOWN, 6], False), ([9, UNKNOWN], True), ([10, UNKNOWN], False)]
)
def test_change_is_compared_with_a_snapshot_in_its_own_group(change, is_old):
    change, snapshot = store_version(change), store_version([9, 5])
    for ours, theirs in ((change, snapshot), (int(change), snapshot), (change, int(snapshot))):
        assert (ours <= theirs, theirs >= ours, ours > theirs, theirs < ours) == (
            is_old,
            is_old,
            not is_old,
            not is_old,
        )


def test_change_is_never_old_compared_with_another_groups_or_with_a_version_from_before_the_growth():
    first, second = store_version([9, UNKNOWN]), store_version([UNKNOWN, 1])
    assert (first <= second, second <= first, second <= 1 << 60) == (False, False, False)
