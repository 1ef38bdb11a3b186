"""What the group keeps of a schedule: the record of its latest run, and whether somebody has asked for one more.

    tenure:schedule:NAME            JSON, which operators can read
    tenure:schedule-request:NAME    any value

A record is replaced by a transaction, and padded with spaces to a fixed size. So a full store accepts the next one.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Literal

from tenure._api import reads
from tenure._api.codec import transaction
from tenure.errors import InvalidArgument, OutcomeUnknown, StoreFull, TenureError

if TYPE_CHECKING:
    from tenure._api.backend import Backend

__all__ = ["RECORDS", "REQUESTS", "Record", "read_record", "replace_record"]

RECORDS = b"tenure:schedule:"
REQUESTS = b"tenure:schedule-request:"
MAX_DATE_MS = 253_000_000_000_000  # shortly before the year 10000, where `datetime` ends
RECORD_BYTES = 320
RETRY_S = 0.5
FULL = "its record does not fit, since the store has reached max_memory_bytes: delete keys, or raise the limit"


@dataclass(frozen=True, slots=True)
class Record:
    """In the state "new", `due_ms` is when the schedule was first declared.

    `every` and `tz` describe the timetable, which has held since `since_ms`. Release 3757888 writes none of them.
    """

    due_ms: int
    state: Literal["new", "running", "done", "failed"]
    attempt: int = 0
    token: int = 0
    error: str | None = None
    every: str | None = None
    tz: str | None = None
    since_ms: int = 0

    def encode(self) -> bytes:
        """The value of its key."""
        return json.dumps(asdict(self)).encode().ljust(RECORD_BYTES)

    def shortened(self, size: int) -> bytes:
        """Like `encode`, but in `size` bytes if less of the error and no timetable make that possible."""
        record = self
        while len(value := record.encode().rstrip()) > size and record.error:
            record = replace(record, error=record.error[: len(record.error) * 3 // 4])
        if len(value) > size:
            value = json.dumps(dict(list(asdict(record).items())[:5]), separators=(",", ":")).encode()
        return value.ljust(size)

    @staticmethod
    def decode(key: bytes, value: bytes) -> Record:
        """The record in `value`. Unknown fields are ignored, so that a later release can add some."""
        try:
            got = json.loads(value)
            run = (int(got["due_ms"]), got["state"], int(got["attempt"]), int(got["token"]), got["error"])
            record = Record(*run, got.get("every"), got.get("tz"), int(got.get("since_ms", 0)))
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
            record = None
        if record is None or not 0 <= record.due_ms < MAX_DATE_MS or not 0 <= record.since_ms < MAX_DATE_MS:
            raise InvalidArgument(f"the key {key!r} does not hold the record of a schedule: delete it")
        return record


async def read_record(backend: Backend, key: bytes) -> tuple[bytes | None, int]:
    """Return the value of a key, and the version of the state that has it."""
    pairs, version = await reads.range_async(backend, key, key + b"\0", None)
    return pairs.get(key), version


async def replace_record(
    backend: Backend, key: bytes, expected: bytes | None, record: Record, *, dropping: bytes | None = None
) -> bytes | None:
    """Write `record` if the key still has `expected`, and delete the key `dropping`. Returns the new value, or None.

    It retries until its outcome is known: a guess would lose a run or repeat one.
    """
    value = record.encode()
    in_doubt: set[bytes | None] = set()
    while True:
        try:
            found, version = await read_record(backend, key)
            if found != expected:
                return found if found in in_doubt else None
            writes = {key: (value, 0)} | ({} if dropping is None else {dropping: None})
            request = transaction.encode(0, version, {key: found is not None}, [], writes)
            said, _ = transaction.decode(await backend.send_async(request, None))
        except TenureError as error:
            if isinstance(error, OutcomeUnknown):
                in_doubt.add(value)
            elif not error.retryable:
                raise
            await asyncio.sleep(RETRY_S)
            continue
        if said == transaction.DONE:
            return value
        if said == transaction.FULL:
            if expected is None or value == (shorter := record.shortened(len(expected))):
                raise StoreFull(FULL)
            value = shorter
