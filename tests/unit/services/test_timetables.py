"""Tests for schedule due times, including across DST changes."""

from datetime import datetime, timedelta, tzinfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tenure._services.schedules.plans import Plan
from tenure._services.schedules.timetables import date_of, datetime_to_ms, latest_due, timetable_of, zone_of

BERLIN = zone_of("Europe/Berlin")


def at(text):
    return datetime_to_ms(datetime.fromisoformat(text))


@pytest.mark.parametrize(
    ("every", "after", "due"),
    [
        ("3:00", "2026-01-01T03:00+01:00", "2026-01-02T03:00+01:00"),
        ("02:30", "2026-03-29T00:00+01:00", "2026-03-29T03:30+02:00"),
        ("30 2 * * *", "2026-03-29T00:00+01:00", "2026-03-29T03:00+02:00"),
        ("02:30", "2026-10-25T00:00+02:00", "2026-10-25T02:30+02:00"),
        ("02:30", "2026-10-25T02:10+01:00", "2026-10-26T02:30+01:00"),
        ("30 2 * * *", "2026-10-25T02:10+01:00", "2026-10-26T02:30+01:00"),
        ("0 9 * * MON", "2026-01-01T00:00+01:00", "2026-01-05T09:00+01:00"),
        ("@hourly", "2026-10-25T02:10+02:00", "2026-10-25T02:00+01:00"),
        ("@daily", "2026-03-29T00:00+01:00", "2026-03-30T00:00+02:00"),
        ("@weekly", "2026-01-01T00:00+01:00", "2026-01-04T00:00+01:00"),
        ("@monthly", "2026-01-01T00:00+01:00", "2026-02-01T00:00+01:00"),
        ("@yearly", "2026-01-01T00:00+01:00", "2027-01-01T00:00+01:00"),
        (900, "2026-01-01T00:07+01:00", "2026-01-01T00:15+01:00"),
        (timedelta(minutes=15), "2026-01-01T00:07+01:00", "2026-01-01T00:15+01:00"),
    ],
)
def test_next_due_time_for_each_schedule_format(every, after, due):
    assert date_of(timetable_of(every, BERLIN)(at(after)), BERLIN).isoformat(timespec="minutes") == due


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Santiago", "Pacific/Apia"])
@pytest.mark.parametrize(
    ("name", "pattern", "wanted"), [("@weekly", "%w", "0"), ("@monthly", "%d", "01"), ("@yearly", "%j", "001")]
)
def test_cron_alias_is_due_at_the_next_matching_midnight(zone, name, pattern, wanted):
    """Santiago changes its clocks at midnight, and Apia had no 30 December 2011."""
    zone, midnights = zone_of(zone), [at("2011-01-02T00:00+00:00")]
    daily, named = timetable_of("@daily", zone), timetable_of(name, zone)
    while len(midnights) < 740:
        midnights.append(daily(midnights[-1]))
    due = [one for one in midnights if date_of(one, zone).strftime(pattern) == wanted]
    for after in midnights[:370]:
        assert named(after) == next(one for one in due if one > after)


def test_pytz_zone_uses_the_current_utc_offset():
    class Berlin(tzinfo):  # mimics a pytz zone before `localize`
        zone, localize = "Europe/Berlin", None

        def utcoffset(self, date):
            return timedelta(minutes=53)

    assert timetable_of("03:00", zone_of(Berlin()))(at("2026-01-01T00:00Z")) == at("2026-01-01T03:00+01:00")


@settings(deadline=None, max_examples=50)
@given(st.sampled_from(["02:30", "30 2 * * *", "*/20 1-3 * * *", timedelta(hours=5)]), st.integers(-1000, 400_000_000))
def test_latest_due_matches_a_linear_search(every, elapsed):
    timetable, after = timetable_of(every, BERLIN), at("2026-10-23T00:00Z")
    expected = None
    while (due := timetable(expected or after)) <= after + elapsed:
        expected = due
    assert latest_due(timetable, after, after + elapsed) == expected


def test_latest_due_after_a_long_outage_needs_few_evaluations():
    looks = []
    latest = latest_due(lambda after: looks.append(after) or (after // 1000 + 1) * 1000, 0, 10**12 + 500)
    assert (latest, len(looks)) == (10**12, 4)


@pytest.mark.parametrize(("every", "grace_ms"), [("03:00", 60_000), (timedelta(seconds=1), 500)])
def test_without_catch_up_a_late_run_is_skipped(every, grace_ms):
    plan, due = Plan(every, "job", "UTC", catch_up=False, retry=True, ttl=10), at("2026-01-01T03:00Z")
    assert plan.due(0, due + grace_ms, (0, 0)) == due
    assert plan.due(0, due + grace_ms + 1, (0, 0)) is None
    assert plan.due(0, due + grace_ms + 1, (due - 5, due + 1)) == due, "the process was starting meanwhile"
