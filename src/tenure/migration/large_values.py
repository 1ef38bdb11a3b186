"""Writes a collection that is too large for one command, or whose field TTLs the target cannot restore.

The value is built in parts under a temporary key and then renamed, so clients never see a partial value.
"""

import binascii
import dataclasses
import itertools
import re
lazy from collections.abc import Iterable, Iterator

from tenure._redis.encodings.rdb import sealed
from tenure.migration.connection import ErrorReply
from tenure.migration.encoder import encode
from tenure.migration.parts import split_into_parts
from tenure.migration.values import Collection, Stream, field_expiries
lazy from tenure.migration.connection import Command
lazy from tenure.migration.server import Server

ADD_COMMANDS = {"list": b"RPUSH", "set": b"SADD", "hash": b"HSET", "zset": b"ZADD"}
HASH_TAG = re.compile(rb"[^{]*\{[^}]+\}")
SLOT_COUNT = 16384
BUSY_KEY = ErrorReply("BUSYKEY Target key name already exists.")


def command_bytes(command: Command) -> int:
    """Return the total size of the arguments."""
    return sum(map(len, command))


def oversized_argument_error(target: Server, commands: Iterable[Command]) -> ErrorReply | None:
    """Return an error if an argument is so large that the target would disconnect, else None."""
    size, limit = max(max(map(len, command)) for command in commands), target.max_argument_bytes
    return ErrorReply(f"a value of {size} bytes exceeds the target's limit of {limit}") if size > limit else None


def write_in_parts(
    target: Server, database: int, key: bytes, value: Collection | Stream, expires_ms: int, *, replace: bool
) -> ErrorReply | None:
    """Emulate RESTORE. Returns the error reply, or None on success. Safe to retry after an interruption."""
    temporary = same_slot_prefix(key) + b":tenure:partial"
    _, exists = target.run_once(database, [(b"DEL", temporary), (b"EXISTS", key)])
    if exists == 1 and not replace:
        return BUSY_KEY
    commands = stream_commands(temporary, value) if isinstance(value, Stream) else collection_commands(temporary, value)
    error = None
    for part in split_into_parts(commands, command_bytes):
        if error := oversized_argument_error(target, part) or first_error(target.run_once(database, part)):
            break
    else:
        expire = [(b"PEXPIREAT", temporary, b"%d" % expires_ms)] if expires_ms else []
        replies = target.run_once(database, [*expire, (b"RENAME" if replace else b"RENAMENX", temporary, key)])
        has_expired = (expires_ms or field_expiries(value)) and replies[-1] == "ERR no such key"
        error = None if has_expired else BUSY_KEY if replies[-1] == 0 else first_error(replies)
    target.run_once(database, [(b"DEL", temporary)])
    return error


def same_slot_prefix(key: bytes) -> bytes:
    """Return a prefix that contains `key`. Any name with this prefix has the same Redis Cluster slot as `key`."""
    if HASH_TAG.match(key):
        return key
    if key and b"}" not in key:
        return b"{%b}" % key
    # The key is unusable as a hash tag, so find a number with the same slot.
    slot = binascii.crc_hqx(key, 0) % SLOT_COUNT
    tag = next(number for number in itertools.count() if binascii.crc_hqx(b"%d" % number, 0) % SLOT_COUNT == slot)
    return b"{%d}%b" % (tag, key)


def first_error(replies: Iterable[object]) -> ErrorReply | None:
    """Return the first error reply, or None."""
    return next((reply for reply in replies if isinstance(reply, ErrorReply)), None)


def collection_commands(key: bytes, value: Collection) -> Iterator[Command]:
    """Yield the commands that build a list, set, hash or sorted set."""
    elements: Iterable[Command]
    if value.kind == "zset":
        elements = ((score, member) for member, score in value.pairs())
    else:
        elements = value.pairs() if value.kind == "hash" else zip(value.elements)
    for part in split_into_parts(elements, command_bytes):
        yield [ADD_COMMANDS[value.kind], key, *(argument for element in part for argument in element)]
    for field, date_ms in value.field_expiries.items():
        yield b"HPEXPIREAT", key, b"%d" % date_ms, b"FIELDS", b"1", field


def stream_commands(key: bytes, stream: Stream) -> Iterator[Command]:
    """Yield the commands that build a stream.

    Consumer groups are created with RESTORE, because no other command can mark a deleted entry as pending.
    """
    empty = dataclasses.replace(stream, nodes=[], length=0, last_id=(0, 0), first_id=(0, 0), max_deleted_id=(0, 0))
    yield b"RESTORE", key, b"0", sealed(b"".join(encode(empty)))
    for id, fields in stream.entries():
        yield b"XADD", key, b"%d-%d" % id, *fields
    counters = (b"ENTRIESADDED", b"%d" % stream.entries_added, b"MAXDELETEDID", b"%d-%d" % stream.max_deleted_id)
    yield b"XSETID", key, b"%d-%d" % stream.last_id, *counters
