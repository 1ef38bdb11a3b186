"""`tenure schedules`: when each schedule ran last and runs next, from the records that its processes keep."""

from __future__ import annotations

import json
import os
from datetime import UTC, timedelta
from typing import TYPE_CHECKING, Any

import click

from tenure._api.services.timetables import date_of, timetable_of, zone_of
from tenure.cli.admin_options import EXIT_REFUSED, echo_json, leave
from tenure.cli.keys import echo_columns, json_lines, json_text, printable, scan
from tenure.cli.store_options import with_store

if TYPE_CHECKING:
    from tenure.store import Store

__all__ = ["schedules"]

RECORD = b"tenure:schedule:"
REQUEST = b"tenure:schedule-request:"
FIELDS = ("every", "tz", "last_run", "state", "attempt", "token", "error", "next_run")
COLUMNS = {
    "name": "name",
    "every": "every",
    "last_run": "last run",
    "state": "state",
    "next_run": "next run",
    "error": "error",
}


@click.command("schedules")
@click.option("--run", "name", metavar="NAME", help="Ask for a run of this schedule now, and list nothing.")
@json_lines
@with_store
def schedules(store: Store, timeout: float, name: str | None, as_json: bool) -> None:
    """List the schedules with their last and next runs."""
    if name is not None:
        request_run(store, name, timeout)
        return
    keys = list(scan(store, RECORD, timeout))
    values, now_ms = store.get_many(keys, timeout=timeout), store._backend.date_ms()
    found = {key.removeprefix(RECORD): row_of(one, now_ms) for key, one in zip(keys, values, strict=True) if one}
    if as_json:
        for key, row in found.items():
            echo_json({"name": json_text(key)} | row)
    elif found:
        echo_table([{"name": printable(key)} | row for key, row in found.items()])
    else:
        click.echo("No schedule has been declared.")


def request_run(store: Store, name: str, timeout: float) -> None:
    if not store.exists(RECORD + os.fsencode(name), timeout=timeout):
        leave(f"tenure: no schedule is named {name!r}: `tenure schedules` lists them", EXIT_REFUSED)
    store.set(REQUEST + os.fsencode(name), b"%d" % store._backend.date_ms(), timeout=timeout)
    click.echo(f"A run of {name} is requested. One of the processes that take part in it will start it.")


def row_of(value: bytes, now_ms: int) -> dict[str, Any]:
    """Any client can write to a schedule's key, so nothing in it is taken on trust."""
    row: dict[str, Any] = dict.fromkeys(FIELDS)
    try:
        record = json.loads(value)
        row |= {field: record.get(field) for field in FIELDS if not field.endswith("_run")}
        due_ms = int(record["due_ms"])
        try:
            zone = zone_of(row["tz"] or "UTC")
            row["next_run"] = date_of(timetable_of(every_of(row["every"]), zone)(max(now_ms, due_ms)), zone)
        except (ValueError, OverflowError):  # an earlier release wrote it, or this machine lacks cronsim or the zone
            zone = UTC
        if record["state"] != "new":
            row["last_run"] = date_of(due_ms, zone)
    except (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
        return dict.fromkeys(FIELDS) | {"state": "invalid", "error": "its key holds no record: delete the key"}
    return row | {field: row[field].isoformat(timespec="seconds") for field in ("last_run", "next_run") if row[field]}


def every_of(recorded: object) -> object:
    """Return the argument `every` that a record describes. An interval is written as "900s"."""
    if isinstance(recorded, str) and recorded.endswith("s") and recorded[:-1].replace(".", "").isdecimal():
        return timedelta(seconds=float(recorded[:-1]))
    return recorded


def echo_table(rows: list[dict[str, Any]]) -> None:
    def text(value: object) -> str:
        return "-" if value is None else printable(str(value).encode(errors="backslashreplace"))

    echo_columns([list(COLUMNS.values()), *([text(row[field]) for field in COLUMNS] for row in rows)])
