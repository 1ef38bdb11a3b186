"""What the table says of each command compared with a real server: clients route and retry by it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure._redis.table import commands

if TYPE_CHECKING:
    from .comparison import RealServer

COMPARED = {"write", "readonly", "denyoom", "fast", "movablekeys", "blocking"}
# Messages go through the log here, and the group's time is read behind a fence.
FLAGS_OF_OURS = {"publish": {"write"}, "spublish": {"write"}, "time": {"readonly"}}
WITH_NEWER_OPTIONS = {"zrank", "zrevrank"}


def parsed(reply: bytes, at: int = 0) -> tuple[Any, int]:
    """A reply in RESP2, and where the next one begins."""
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
    """Of COMMAND: arity, flags and the key positions, by name; subcommands too."""
    found = {}
    for name, arity, flags, *keys, _categories, _tips, _specifications, subcommands in commands:
        found[name] = (arity, COMPARED & set(flags), keys)
        found |= rows(subcommands)
    return found


def declared(*, newer: bool) -> dict[str, Any]:
    """The same of our table: the rows that Redis 7.0 has, or those that are `newer`."""
    return {
        row["name"]: (
            row["arity"],
            COMPARED & row["flags"] - FLAGS_OF_OURS.get(row["name"], set()),
            [row["first_key"], row["last_key"], row["key_step"]],
        )
        for row in commands()
        # those of connections and operators are there when something has loaded them, and mean less here than there
        if not (row["name"].endswith("|help") or row["name"].startswith("tenure.") or "session" in row["flags"])
        and newer == (row["since"].startswith(("7.2", "7.4", "8.")) or row["name"] in WITH_NEWER_OPTIONS)
    }


def test_every_command_is_declared_as_a_real_server_declares_it(real_server: RealServer):
    real_server.client.call(b"HELLO", b"2")
    theirs, ours = rows(parsed(real_server.client.call(b"COMMAND"))[0]), declared(newer=False)
    assert ours == {name: theirs.get(name) for name in ours}
    families = ("hash", "list", "set", "sorted-set", "string", "bitmap", "stream", "hyperloglog", "geo")
    assert {row["group"] for row in commands()} >= set(families)
