"""Keeps the locks, permits, roles and ephemeral keys that are held in a tenure source from being granted in the target.

A detached hold outlives the service's processes, and so also their stop for a switch. Its ticket cannot be moved, since
no query reveals the holder's secret. Instead, the import holds it in the target for the rest of its TTL.
"""

import math
import time

from tenure._api.codec import locks
from tenure._api.holders import held_from, holders_command, notice_request, own_note
from tenure._api.lock_names import is_listed, split_stored_name
from tenure._services.locks.restores import PAUSED_ANSWER
from tenure._services.schedules.records import RECORD_PREFIX
from tenure.migration.connection import RETRY_DELAY_S, ErrorReply
lazy from tenure._api.holders import Held
lazy from tenure.migration.report import Progress, Report
lazy from tenure.migration.server import Server

__all__ = ["acquire_all", "ephemeral_keys", "list_holds", "reserve_holds"]

HOLDS_LABEL = "the locks that are held"


def list_holds(source: Server, target: Server, report: Report) -> list[Held]:
    """Return the holds that the target must respect. The lock of a scheduled run is left out, so that it can resume."""
    if not (source.is_tenure and target.is_tenure):
        return []
    holds: list[Held] = []
    for reply in source.run_in_each_group(tuple(holders_command())):
        if isinstance(reply, ErrorReply):
            report.refused[HOLDS_LABEL] = f"{source.name} rejected TENURE.HOLDERS: {reply}"
        else:
            holds += map(held_from, reply)
    return [held for held in holds if is_listed(held.name) and not held.name.startswith(RECORD_PREFIX)]


def ephemeral_keys(holds: list[Held]) -> list[bytes]:
    """Return the keys that some of the holds keep alive."""
    return [name for kind, name in (split_stored_name(held.name) for held in holds) if kind == "ephemeral key"]


def reserve_holds(holds: list[Held], target: Server, progress: Progress, report: Report) -> None:
    """Take each hold in the target for the rest of its TTL. Safe to repeat."""
    note = own_note() + b"\nimported"
    requests = [
        (
            target.owner_of(split_stored_name(held.name)[1]),
            notice_request(locks.ACQUIRE, held.name, held.left_s + 0.001, note),
        )
        for held in holds
    ]
    if error := acquire_all(target, requests):
        report.refused[HOLDS_LABEL] = f"{target.name} rejected TENURE.CALL: {error}"
    elif holds:
        progress.note(
            f"held locks, permits and ephemeral keys: {len(holds)}. They stay taken until their TTLs end, for up to "
            f"{math.ceil(max(held.left_s for held in holds))} s, but their tickets are not valid in {target.name}"
        )


def acquire_all(target: Server, requests: list[tuple[int, bytes]]) -> ErrorReply | None:
    """Send each lock request to the group with its number. Returns the first error reply, if there is one."""
    while requests:
        answers = target.call_in_groups(requests)
        if error := next((answer for answer in answers if isinstance(answer, ErrorReply)), None):
            return error
        # A target that was created by a restore grants nothing for its first seconds.
        if requests := [one for one, answer in zip(requests, answers, strict=True) if answer == PAUSED_ANSWER]:
            time.sleep(RETRY_DELAY_S)
    return None
