"""Which run of a schedule is due, and when a changed timetable takes over. Times are in seconds here."""

import math
from datetime import timedelta

import pytest

from tenure._services.schedules.plans import Plan
from tenure._services.schedules.records import Record
from tenure.errors import InvalidArgument


def plan(every=600, name="report", tz="UTC", **options):
    every = every if isinstance(every, str) else timedelta(seconds=every)
    return Plan(every, name, tz, **{"catch_up": False, "retry": False, "ttl": 10} | options)


def ms(*seconds):
    return tuple(round(1000 * one) for one in seconds)


@pytest.mark.parametrize(
    ("every", "catch_up", "now", "starting", "due"),
    [
        pytest.param(600, False, 599.999, (0, 0), None, id="not yet"),
        pytest.param(600, True, 599.999, (0, 0), None, id="nothing to catch up"),
        pytest.param(600, False, 600, (0, 0), 600, id="on time"),
        pytest.param(600, False, 660, (0, 0), 600, id="a minute late"),
        pytest.param(600, False, 660.001, (0, 0), None, id="missed"),
        pytest.param(10, False, 15, (0, 0), 10, id="half an interval late"),
        pytest.param(10, False, 15.001, (0, 0), None, id="closer to the next run"),
        pytest.param(600, False, 1810, (0, 0), 1800, id="only the latest run"),
        pytest.param(600, True, 2300, (0, 0), 1800, id="only the latest run is caught up"),
        pytest.param(600, False, 760, (500, 700), 600, id="the start is not counted"),
        pytest.param(600, False, 761, (500, 700), None, id="the time after the start is counted"),
        pytest.param(600, False, 760, (630, 730), 600, id="a start after the due time"),
        pytest.param(600, False, 761, (630, 730), None, id="the time before the start is counted"),
        pytest.param(600, False, 660, (100, 200), 600, id="an earlier start changes nothing"),
    ],
)
def test_due_run(every, catch_up, now, starting, due):
    assert plan(every, catch_up=catch_up).due(0, *ms(now), ms(*starting)) == (due and 1000 * due)


def test_run_is_not_due_twice():
    assert plan(catch_up=True).due(*ms(600, 601), (0, 0)) is None


@pytest.mark.parametrize(
    ("every", "record", "takeover"),
    [
        pytest.param(600, Record(0, "done", every="60s"), (120, -240), id="waits a minute for the other's next run"),
        pytest.param(20, Record(0, "done", every="30s"), (40, 20), id="waits at most half of its own interval"),
        pytest.param(20, Record(0, "done", every="40s"), (0, 0), id="does not wait if it would lose a run"),
        pytest.param(20, Record(60_000, "done", every="30s"), (100, 80), id="counts from the last run"),
        pytest.param(20, Record(0, "done", every="30s", since_ms=60_000), (100, 80), id="or from the last change"),
        pytest.param("12:00", Record(0, "done", every="03:00"), (10_860, -32_400), id="UTC is the default"),
        pytest.param("12:00", Record(0, "done", every="03:00", tz="Etc/GMT-1"), (7260, -36_000), id="another zone"),
        pytest.param(20, Record(0, "done"), (0, 0), id="no timetable"),
        pytest.param(20, Record(0, "done", every="03:00", tz="No/Where"), (0, 0), id="an unknown zone"),
    ],
)
def test_takeover_from_another_timetable(every, record, takeover):
    assert plan(every).takeover(record) == ms(*takeover)


@pytest.mark.parametrize(
    ("writer", "matches"),
    [(plan("03:00", catch_up=True), True), (plan("04:00"), False), (plan("03:00", tz="Etc/GMT-1"), False)],
)
def test_record_matches_if_it_has_the_same_timetable_and_zone(writer, matches):
    assert plan("03:00").matches(writer.record(Record(0, "new"))) is matches


@pytest.mark.parametrize(
    ("due_ms", "state", "matches"), [(600_000, "done", True), (600_001, "done", False), (600_001, "new", True)]
)
def test_record_without_a_timetable_matches_if_its_run_fits(due_ms, state, matches):
    assert plan().matches(Record(due_ms, state)) is matches


@pytest.mark.parametrize(
    ("options", "attribute", "value"),
    [
        ({}, "attempts", 1),
        ({"retry": True}, "attempts", 5),
        ({}, "time_limit_s", math.inf),
        ({"time_limit": math.inf}, "time_limit_s", math.inf),
        ({"time_limit": timedelta(minutes=1)}, "time_limit_s", 60),
        ({}, "ttl", 10),
        ({}, "key", b"tenure:schedule:report"),
        ({}, "request_key", b"tenure:schedule-request:report"),
        ({"name": "x"}, "name", "x"),
        ({"name": "é" * 100}, "name", "é" * 100),
    ],
)
def test_options(options, attribute, value):
    assert getattr(plan(**options), attribute) == value


@pytest.mark.parametrize(
    ("field", "value"), [("name", ""), ("name", b"report"), ("name", "é" * 100 + "x"), ("ttl", 0), ("time_limit", 0)]
)
def test_invalid_option_is_refused(field, value):
    with pytest.raises(InvalidArgument, match=f"^{field}: "):
        plan(**{field: value})
