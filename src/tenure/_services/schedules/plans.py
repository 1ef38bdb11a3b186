"""`Plan`: holds the validated arguments of `store.every` and uses them to decide which run is due.

A *timetable* is a function that returns the next due time, in Unix milliseconds. A `Record` is the stored state of a
schedule's latest run.
"""

import math
from dataclasses import replace
lazy from datetime import tzinfo

from tenure._api import commands
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX
from tenure._services.schedules.timetables import (
    describe_timetable,
    latest_due,
    parse_stored_timetable,
    timetable_of,
    zone_of,
)
from tenure.errors import InvalidArgument
lazy from tenure._services.schedules.records import Record
lazy from tenure.config import Duration

MAX_ATTEMPTS = 5  # stops a run that crashes its process from taking down every other process in turn
MAX_NAME_BYTES = 200
LATE_MS = 60_000  # the delay after which a run counts as missed


class Plan:
    """A schedule's name, timetable and options. Immutable."""

    def __init__(
        self,
        every: str | Duration,
        name: object,
        tz: str | tzinfo,
        *,
        catch_up: bool,
        retry: bool,
        ttl: Duration,
        time_limit: Duration | None = None,
    ) -> None:
        if not isinstance(name, str) or not 0 < len(commands.key_bytes(name)) <= MAX_NAME_BYTES:
            raise InvalidArgument(f"name: expected a string of 1 to {MAX_NAME_BYTES} bytes", field="name")
        commands.checked_ttl_ms("ttl", commands.duration_ms("ttl", ttl))
        self.name = name
        self.key = RECORD_PREFIX + name.encode()
        self.request_key = REQUEST_PREFIX + name.encode()
        self.zone = zone_of(tz)
        self.timetable = timetable_of(every, self.zone)
        self.catch_up = catch_up
        self.attempts = MAX_ATTEMPTS if retry else 1
        self.ttl = ttl
        is_unlimited = time_limit is None or time_limit == math.inf
        self.time_limit_s = math.inf if is_unlimited else commands.duration_ms("time_limit", time_limit or 0) / 1000
        self._description = describe_timetable(every, self.zone)

    def due(self, after_ms: int, now_ms: int, starting: tuple[int, int]) -> int | None:
        """Return the due time of the run to start now, or None if no run after `after_ms` is due.

        Without `catch_up`, a run that is too late is skipped. `starting` is the (start, end) of the period during which
        this process was not yet allowed to start runs. That period is ignored when measuring how late a run is.
        """
        due = latest_due(self.timetable, after_ms, now_ms)
        if due is None or self.catch_up:
            return due
        late_ms = now_ms - due - max(0, starting[1] - max(due, starting[0]))
        return due if late_ms <= min(LATE_MS, (self.timetable(due) - due) // 2) else None

    def record(self, record: Record) -> Record:
        """Return a copy of `record` with this plan's timetable and time zone."""
        return replace(record, every=self._description[0], tz=self._description[1])

    def takeover(self, record: Record) -> tuple[int, int]:
        """Return when this plan may replace the record's other timetable, and the instant after which its runs count.

        Whether any process still has the record's timetable shows only when its next run is due. So wait for that, but
        not for a whole interval of this plan: the other process may be gone, and a run would then be lost.
        """
        after_ms = max(record.due_ms, record.since_ms)
        try:
            theirs = timetable_of(parse_stored_timetable(record.every), zone_of(record.tz or "UTC"))(after_ms)
        except InvalidArgument, OverflowError:  # the record names no timetable, or one that cannot be evaluated here
            return 0, 0
        second = self.timetable(first := self.timetable(after_ms))
        half = (second - first) // 2
        return (theirs + min(LATE_MS, half), theirs - half) if theirs < second else (0, 0)

    def matches(self, record: Record) -> bool:
        """Whether `record` was written by a process that used the same timetable as this plan.

        The older version 3757888 did not record the timetable. Its records match if their due time fits this timetable.
        """
        if record.every is None:
            return record.state == "new" or self.timetable(record.due_ms - 1) == record.due_ms
        return (record.every, record.tz) == self._description
