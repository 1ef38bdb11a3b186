"""Describes the keys of a group that has no replica in this process, as `Snapshot.describe` does for a replica."""

import asyncio
from itertools import batched
from typing import Any
lazy from collections.abc import Sequence

from tenure._process.background import background
from tenure.errors import InvalidArgument
lazy from tenure._observation.inspection import RemoteInspection

MAX_ELEMENTS = 10
FIRST_RANKS, FIRST_SCAN = (b"0", b"%d" % (MAX_ELEMENTS - 1)), (b"0", b"COUNT", b"%d" % MAX_ELEMENTS)
# For each reply to TYPE: the type's number, the command for its size, and the command for its first elements.
COLLECTIONS: dict[str, tuple[int, bytes, tuple[bytes, ...]]] = {
    "list": (2, b"LLEN", (b"LRANGE", *FIRST_RANKS)),
    "set": (3, b"SCARD", (b"SSCAN", *FIRST_SCAN)),
    "zset": (4, b"ZCARD", (b"ZRANGE", *FIRST_RANKS)),
    "hash": (5, b"HLEN", (b"HSCAN", *FIRST_SCAN)),
    "stream": (6, b"XLEN", ()),
}
STRING_TYPE = 1


def describe_remote_keys(keys: Sequence[tuple[RemoteInspection, bytes]], max_bytes: int) -> list[dict[str, Any]]:
    """Describe keys, each in its group. A key that has just been deleted, or replaced by another type, is left out."""

    async def describe_all() -> list[dict[str, Any] | BaseException | None]:
        return await asyncio.gather(*(describe(*pair, max_bytes) for pair in keys), return_exceptions=True)

    rows = background().run(describe_all) if keys else []
    for row in rows:
        if isinstance(row, BaseException) and not isinstance(row, InvalidArgument):
            raise row
    return [row for row in rows if isinstance(row, dict)]


async def describe(group: RemoteInspection, key: bytes, max_bytes: int) -> dict[str, Any] | None:
    def ask(command: bytes, *arguments: bytes) -> Any:
        return group.query_async([command, key, *arguments])

    reply = await ask(b"TYPE")
    value: Any
    if (kind := reply.decode() if isinstance(reply, bytes) else reply) in COLLECTIONS:
        number, count, listing = COLLECTIONS[kind]
        size, pairs = await ask(count), elements_of(kind, await ask(*listing)) if listing else []
        value = [(name[:max_bytes], item[:max_bytes]) for name, item in pairs[:MAX_ELEMENTS]]
    else:
        number, value = STRING_TYPE, await ask(b"GETRANGE", b"0", b"%d" % (max_bytes - 1))
        size = len(value) if len(value) < max_bytes else await ask(b"STRLEN")
    if (ttl_ms := await ask(b"PTTL")) < -1:
        return None
    facts = {"type": number, "size": size, "value": value, "ttl_ms": None if ttl_ms < 0 else ttl_ms}
    return {"key": key[:max_bytes], "key_size": len(key), **facts}


def elements_of(kind: str, reply: list[Any]) -> list[tuple[bytes, ...]]:
    """Return a collection's elements as pairs of name and value."""
    if kind == "hash":
        return list(batched(reply[1], 2, strict=True))
    if kind == "list":
        return [(b"", item) for item in reply]
    return [(member, b"") for member in (reply[1] if kind == "set" else reply)]
