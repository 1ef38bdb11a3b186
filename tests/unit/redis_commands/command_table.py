"""Reads the table of commands from a reply to COMMAND."""

from typing import Any

from tenure._redis.table import commands

COMPARED = {"write", "readonly", "denyoom", "fast", "movablekeys", "blocking"}
# In tenure, published messages go through the log, and TIME is a linearizable read.
FLAGS_OF_OURS = {"publish": {"write"}, "spublish": {"write"}, "time": {"readonly"}}
WITH_NEWER_OPTIONS = {"zrank", "zrevrank"}


def parsed(reply: bytes, at: int = 0) -> tuple[Any, int]:
    """Parse a RESP2 reply. Return it with its end offset."""
    end = reply.index(b"\r\n", at)
    kind, rest, at = reply[at : at + 1], reply[at + 1 : end], end + 2
    if kind == b"*":
        parts = []
        for _ in range(int(rest)):
            part, at = parsed(reply, at)
            parts.append(part)
        return parts, at
    if kind == b"$":
        return reply[at : at + int(rest)].decode(), at + int(rest) + 2
    return int(rest) if kind == b":" else rest.decode(), at


def rows(commands: list[Any]) -> dict[str, Any]:
    """Map each command and subcommand in a COMMAND reply to its arity, flags and keys."""
    found = {}
    for name, arity, flags, *keys, _categories, _tips, _specifications, subcommands in commands:
        found[name] = (arity, COMPARED & set(flags), keys)
        found |= rows(subcommands)
    return found


def declared(*, newer: bool) -> dict[str, Any]:
    """Like `rows`, for our table: either the Redis 7.0 commands or the `newer` ones."""
    return {
        row["name"]: (
            row["arity"],
            COMPARED & row["flags"] - FLAGS_OF_OURS.get(row["name"], set()),
            [row["first_key"], row["last_key"], row["key_step"]],
        )
        for row in commands()
        # Skip connection and admin commands, which may not be loaded and do less than in Redis.
        if not (row["name"].endswith("|help") or row["name"].startswith("tenure.") or "session" in row["flags"])
        and newer == (row["since"].startswith(("7.2", "7.4", "8.")) or row["name"] in WITH_NEWER_OPTIONS)
    }
