"""State transitions for epochs, expiry and requests. The functions return the updated row."""

lazy from collections.abc import Callable

from .rows import Answer, Identity, Kind, Post, Prefix, Row
from .rules import STEP, TTL


def end_of_ttl(row: Row, on: Callable[[str], bool]) -> float:
    return row.time + TTL + STEP + (row.slack if on("longer_by_slack") else 0.0)


def closing(row: Row, wall: float) -> Row:
    return row._replace(prefix=Prefix.CLOSING, closed_by=row.hash, closed_at=wall, seen_closing=None)


def new_epoch(row: Row, identity: Identity, highest_seen: int, wall: float, on: Callable[[str], bool]) -> Row:
    if on("epoch_closes"):
        row = closing(row, wall)
    if on("epoch_jumps"):
        by_clock = int(row.reading.database * 1e6)
        is_enough = by_clock > highest_seen and on("clock_first")
        row = row._replace(version=by_clock if is_enough else max(by_clock, highest_seen + 2**32))
    if identity.timeline != row.epoch.timeline and on("epoch_pauses"):
        row = row._replace(holder=-1, lock_ends=max(row.lock_ends, end_of_ttl(row, on)))
    return row._replace(epoch=identity)


def without_expired(row: Row) -> Row:
    if row.value_ends is not None and row.time >= row.value_ends:
        row = row._replace(value=-row.value, value_ends=None)
    return row._replace(holder=0) if row.holder and row.time >= row.lock_ends else row


def answered(row: Row, id: int, answer: Answer) -> Row:
    return row._replace(answers=(*row.answers, (id, answer)))


def evaluated(row: Row, post: Post, wall: float, on: Callable[[str], bool]) -> Row:
    """Apply a request to `row`. Blocked requests stay unanswered."""
    if post.kind is Kind.LOCK:
        if row.holder:
            return row
        row = row._replace(holder=post.id, lock_ends=end_of_ttl(row, on))
    elif post.kind is Kind.UNLOCK:
        row = row._replace(holder=0) if row.holder == post.holder else row
    elif post.kind is Kind.SET_IF_EVEN and row.value % 2:
        return answered(row, post.id, Answer.REFUSED)
    elif row.prefix is not Prefix.OPEN:
        return closing(row, wall) if row.prefix is Prefix.LEASED else row
    else:
        row = row._replace(value=post.id, value_ends=end_of_ttl(row, on) if post.kind is Kind.SET_WITH_TTL else None)
    return answered(row._replace(version=row.version + 1), post.id, Answer.DONE)
