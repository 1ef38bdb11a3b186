"""Checks that stored values, which are sent as base64, do not leak into the server's log or statistics."""

import base64
import re

KEY = re.compile(rb"(plain|count|flags)/\d")
MAX_ENTRIES = 100  # allows for variants of each statement with different timeouts and numeric types
# Documented exceptions: the session was terminated or lost its connection, or the schema has just been dropped.
EXCUSED = re.compile(
    r"FATAL:|terminating connection|canceling the wait|could not send data to client"
    r"|(schema|function|relation) .* does not exist"
)
MESSAGE = re.compile(r"^.*?\[(\d+)\] (ERROR|FATAL|PANIC|WARNING|LOG|STATEMENT):.*$", re.MULTILINE)


def has_value(text: str) -> bool:
    runs = re.findall(r"[A-Za-z0-9+/]{24,}", text)
    return any(KEY.search(base64.b64decode(run + "A" * (-len(run) % 4))) for run in runs)


def check_statistics(texts: set[str]) -> str | None:
    if leaked := next(filter(has_value, texts), None):
        return f"pg_stat_statements has a stored value: {leaked[:300]}"
    return f"pg_stat_statements has {len(texts)} entries of tenure" if len(texts) > MAX_ENTRIES else None


def check_log(log: str) -> str | None:
    causes: dict[str, str] = {}  # the last message of each session
    for message in MESSAGE.finditer(log):
        pid, level = message.groups()
        if level != "STATEMENT":
            causes[pid] = message[0]
        elif has_value(message[0]) and not EXCUSED.search(causes.get(pid, "")):
            return f"the server's log has a stored value, after: {causes.get(pid)}"
    return None
