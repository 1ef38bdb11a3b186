"""Computes when a schedule is due, from an interval, a time of day or a cron expression.

Instants are Unix milliseconds. A *timetable* is a function that returns the first due instant after a given one.
"""

import re
from datetime import UTC, datetime, time, timedelta, tzinfo
from functools import partial
from itertools import count
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError
lazy from collections.abc import Callable

from tenure.errors import InvalidArgument

type Timetable = Callable[[int], int]  # returns the first due instant after the given one

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)
MIN_INTERVAL = timedelta(seconds=0.1)
TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?")
MAX_INTERVAL_S = 1e10
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
CRON_ALIASES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
PERIOD_START_PREDICATES: dict[str, Callable[[datetime], bool]] = {
    CRON_ALIASES["@daily"]: lambda day: True,
    CRON_ALIASES["@weekly"]: lambda day: day.isoweekday() == 7,
    CRON_ALIASES["@monthly"]: lambda day: day.day == 1,
    CRON_ALIASES["@yearly"]: lambda day: day.day == day.month == 1,
}


def date_of(instant: int, zone: tzinfo) -> datetime:
    """Convert an instant to a `datetime` in `zone`."""
    return (EPOCH + instant * MILLISECOND).astimezone(zone)


def datetime_to_ms(date: datetime) -> int:
    """Convert an aware `datetime` to an instant."""
    return (date - EPOCH) // MILLISECOND


def zone_of(tz: str | tzinfo) -> tzinfo:
    """Resolve the `tz` argument to a time zone."""
    if isinstance(tz, tzinfo):
        # A pytz zone used as a plain `tzinfo` applies a 19th-century UTC offset (7 minutes off for Berlin).
        name = getattr(tz, "zone", None) if hasattr(tz, "localize") else None
        return tz if name is None else zone_of(name)
    try:
        return UTC if tz == "UTC" else ZoneInfo(tz)
    except ZoneInfoNotFoundError, ValueError, TypeError, OSError:
        raise InvalidArgument(
            f'tz: unknown time zone {tz!r}: use a name like "Europe/Berlin". '
            "If this machine has no time zone database, run `pip install tzdata`",
            field="tz",
        ) from None


def normalize_every(every: object) -> object:
    """Convert seconds to a `timedelta`, and a name like "@daily" to its cron expression."""
    if isinstance(every, int | float) and not isinstance(every, bool) and 0 <= every < MAX_INTERVAL_S:
        return timedelta(seconds=every)
    return CRON_ALIASES.get(every.strip().lower(), every) if isinstance(every, str) else every


def describe_timetable(every: object, zone: tzinfo) -> tuple[str, str | None]:
    """Return the timetable and time zone as the strings stored in a record. The zone is None for an interval."""
    if isinstance(every := normalize_every(every), timedelta):
        return f"{every // MILLISECOND / 1000:.3f}".rstrip("0").removesuffix(".") + "s", None
    name = str(zone)
    # Omit memory addresses, which differ between processes.
    return " ".join(str(every).split()), zone.tzname(None) if " at 0x" in name else name


def parse_stored_timetable(recorded: object) -> object:
    """Convert a record's timetable string back to an `every` argument. "900s" becomes a `timedelta`."""
    if isinstance(recorded, str) and recorded.endswith("s") and recorded[:-1].replace(".", "", 1).isdecimal():
        return timedelta(seconds=float(recorded[:-1]))
    return recorded


def timetable_of(every: object, zone: tzinfo) -> Timetable:
    """Build the timetable for an `every` argument."""
    every = normalize_every(every)
    if isinstance(every, timedelta):
        if every < MIN_INTERVAL:
            raise InvalidArgument(
                f"every: the interval must be at least {MIN_INTERVAL.total_seconds()} s", field="every"
            )
        step = every // MILLISECOND
        return lambda after: (after // step + 1) * step
    if isinstance(every, str):
        if match := TIME_OF_DAY.fullmatch(every):
            return partial(next_daily, time(int(match[1]), int(match[2]), int(match[3] or 0)), zone)
        if every == CRON_ALIASES["@hourly"]:
            return partial(next_hour, zone)
        if every in PERIOD_START_PREDICATES:
            return partial(next_period_start, PERIOD_START_PREDICATES[every], zone)
        if len(every.split()) == 5:
            next_by_cron(every, zone, 0)  # validate now, rather than in the background
            return partial(next_by_cron, every, zone)
    raise InvalidArgument(
        'every: expected a time like "03:00", an interval, a 5-field cron expression, '
        f"or one of {', '.join(CRON_ALIASES)}, not {every!r}",
        field="every",
    )


def next_daily(at: time, zone: tzinfo, after: int) -> int:
    """Return the next occurrence of the time of day `at` in `zone`, later than the instant `after`.

    There is exactly one occurrence per day, even across daylight saving changes. If the time occurs twice, the first
    occurrence is used. If the clocks skip that time, the run is shifted by the length of the gap.
    """
    today = date_of(after, zone).date()
    instants = (datetime_to_ms(datetime.combine(today + timedelta(days), at, zone)) for days in count(-1))
    return next(instant for instant in instants if instant > after)


def next_period_start(is_wanted: Callable[[datetime], bool], zone: tzinfo, after: int) -> int:
    """Return midnight at the start of the next day that satisfies `is_wanted`.

    This lets "@daily", "@weekly" and the like work without the `cron` extra.
    """
    while not is_wanted(day := date_of(after := next_daily(time(), zone, after), zone)):
        days = next(days for days in count(1) if is_wanted(day + timedelta(days)))
        after += max(0, days - 2) * DAY_MS  # leave a margin, since a day can be shorter than 24 hours
    return after


def next_hour(zone: tzinfo, after: int) -> int:
    """Return the start of the next hour in `zone`, whose UTC offset may not be a whole number of hours."""
    offset = (date_of(after, zone).utcoffset() or timedelta()) // MILLISECOND
    return ((after + offset) // HOUR_MS + 1) * HOUR_MS - offset


def next_by_cron(line: str, zone: tzinfo, after: int) -> int:
    """Return the first instant after `after` that matches a cron expression."""
    try:
        from cronsim import CronSim, CronSimError
    except ModuleNotFoundError:
        raise InvalidArgument(
            "every: cron expressions require the `cron` extra: pip install cronsim", field="every"
        ) from None
    try:
        for date in CronSim(line, date_of(after, zone)):
            # When the clocks go back, a later time of day can be an earlier instant.
            if datetime_to_ms(date) > after:
                return datetime_to_ms(date)
    except CronSimError as error:
        raise InvalidArgument(f"every: {line!r} is not a valid cron expression: {error}", field="every") from None
    raise InvalidArgument(f"every: no date matches the cron expression {line!r}", field="every")


def latest_due(timetable: Timetable, after: int, now: int) -> int | None:
    """Return the last due instant in (`after`, `now`], or None if there is none.

    Millions of runs can be missed during a long outage, and evaluating a cron expression can take milliseconds. Instead
    of visiting every run, search backwards from `now` in doubling steps, and then bisect.
    """
    due, upper = timetable(after), now
    if due > now:
        return None
    following = timetable(due)
    reach = following - due
    while following <= now:
        middle = max((due + upper) // 2, upper - reach)
        reach *= 2
        if (later := timetable(middle)) <= now:
            due, following = later, timetable(later)
        else:
            upper = middle
    return due
