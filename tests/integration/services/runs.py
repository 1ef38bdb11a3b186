"""Runs a scheduled job in the calling thread, with the usual locking and record-keeping."""

import asyncio
import inspect
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any
lazy from collections.abc import Awaitable, Iterator

from tenure._api import reads
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.waiting import Flag
from tenure._services.locks import Lock
from tenure._services.schedules.jobs import Run, failure_text, start_run_span
from tenure._services.schedules.records import Record, replace_record
from tenure._services.schedules.timetables import date_of
lazy from tenure._services.schedules.scheduler import Schedule


def run_here(schedule: Schedule[Any, Any]) -> Any:
    """Run the job once in this thread, after any run in progress. Propagates its result or exception.

    A coroutine function gets a new event loop. The process need not take part in the schedule.
    """
    with recorded_run(schedule) as run:
        result = schedule._call(run)
        return asyncio.run(awaited(result)) if inspect.isawaitable(result) else result


async def awaited(result: Awaitable[Any]) -> Any:
    return await result


@contextmanager
def recorded_run(schedule: Schedule[Any, Any]) -> Iterator[Run]:
    plan, backend = schedule._plan, schedule._home()

    def write(expected: bytes | None, record: Record) -> bytes | None:
        return background().run(partial(replace_record, backend, plan.key, expected, record))

    with Lock(backend, plan.key, plan.ttl, None) as lock:
        while True:  # retry, because initial records and timetable changes are written without the lock
            seen = reads.read(backend, reads.READ_VALUE, [plan.key], None)
            now_ms, began = backend.date_ms(), now_s()
            last = Record(now_ms, "new") if seen is None else Record.decode(plan.key, seen)
            record = plan.record(replace(last.following(max(now_ms, last.due_ms + 1)), token=lock.token))
            if (written := write(seen, record)) is not None:
                break
        run, error = Run(date_of(record.due_ms, plan.zone), 1, lock.token, lock.lost, Flag()), None
        try:
            with start_run_span(plan.name, run):
                yield run
        except BaseException as raised:
            error = failure_text(raised)
            raise
        finally:
            took_ms = round((now_s() - began) * 1000)
            write(written, record.ended(error, now_ms + took_ms, took_ms))
