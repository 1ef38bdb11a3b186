"""Keys, flags, locks and the problems of running processes, as the admin page shows them.

Listings come from this member's own memory without asking a quorum: they must work during an outage, and viewing them
must not change the latencies that the page reports. Each answer has a bounded size, however large the keys and values
are.
"""

from __future__ import annotations

import logging
import struct
from typing import TYPE_CHECKING, Any

from tenure._api import problems
from tenure._api.commands import outcome
from tenure._api.holders import held_from
from tenure._api.locks.claims import ROLE
from tenure._api.snapshots import span
from tenure._redis import codec
from tenure._store.machine import KeyValueMachine
from tenure.adapters.space import OWN
from tenure.admin import wire
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from tenure._api.holders import Held
    from tenure._store.held_state import Snapshot
    from tenure.coordinator.coordinator import Coordinator

__all__: list[str] = []

logger = logging.getLogger("tenure.admin")

PAGE_SIZE = 50
READ_BYTES = 1024  # of each key, value and element
SHOWN_CHARACTERS = 300  # of a value
SWITCH_S = 4.0  # less than the time that the server allows a request
LOCK_PREFIX = b"lock"
# A name that begins with a zero byte is tenure's own, except for those of roles. The first range has the empty name.
USERS_LOCKS = (
    (LOCK_PREFIX, LOCK_PREFIX + b"\0"),
    span(LOCK_PREFIX + ROLE, None, None),
    span(LOCK_PREFIX, LOCK_PREFIX + b"\1", None),
)
LOCK_VALUE = struct.Struct("=QQq")  # the token, the holder, and the time of the grant if a note follows
LOCK_BYTES = 2048  # more than any name or value of a lock
PROBLEMS_OF_A_KIND = 10
TYPES = {1: "string", 2: "list", 3: "set", 4: "sorted set", 5: "hash", 6: "stream"}  # `Type` of _store/elements.pxd
FLAGS = {b"true": True, b"false": False}
JSON_SPACE = b" \t\r\n"


def store_of(coordinator: Coordinator) -> KeyValueMachine:
    """The member's key-value store."""
    coordinator.check()
    machine = getattr(coordinator.engine, "state_machine", None)
    if not isinstance(machine, KeyValueMachine):
        raise wire.HttpRefusal("This member runs a custom state machine, which has no keys.", http_code="forbidden")
    return machine


def list_keys(coordinator: Coordinator, request: Mapping[str, Any]) -> dict[str, Any]:
    """One page of the keys that begin with `prefix`."""
    wire.fields(request, "prefix", "database", "offset")
    first, end = span(text_field(request, "prefix"), None, None)
    database, offset = number_field(request, "database", OWN), number_field(request, "offset", 1 << 53)
    state = store_of(coordinator).hold()
    return {
        "keys": [key_json(one) for one in state.describe(first, end, offset, PAGE_SIZE, READ_BYTES, database)],
        "total": state.count(first, end, database),
        "page_size": PAGE_SIZE,
        "databases": [state.count(b"", None, one) for one in range(OWN)],
    }


def key_json(key: Mapping[str, Any]) -> dict[str, Any]:
    """A row of the listing, from what `Snapshot.describe` says."""
    type, value = TYPES[key["type"]], key["value"]
    whole_name, whole_value = len(key["key"]) == key["key_size"], len(value) == key["size"]
    row = {"name": readable(key["key"]) + ("" if whole_name else "…"), "type": type, "ttl_ms": key["ttl_ms"]}
    if type == "stream":  # its elements are internal records, not its entries
        return row | {"size": None, "value": ""}
    if type == "string" and whole_name and whole_value and value.strip(JSON_SPACE) in FLAGS:
        row["flag"] = flag_json(key["key"], value)
    stored = value if type == "string" else b", ".join(element_bytes(type, *one) for one in value)
    text = readable(stored[:READ_BYTES])
    if not whole_value or len(stored) > READ_BYTES or len(text) > SHOWN_CHARACTERS:
        text = text[:SHOWN_CHARACTERS] + "…"
    return row | {"size": key["size"], "value": text}


def element_bytes(type: str, key: bytes, value: bytes) -> bytes:
    """What users see of one element of a collection."""
    if type == "hash":
        return key + b": " + value
    return value if type == "list" else key


def readable(data: bytes) -> str:
    """Bytes as text. Invalid UTF-8 and invisible characters, which could disguise a name, appear as escapes."""
    text = data.decode(errors="backslashreplace")
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)


def flag_json(key: bytes, value: bytes) -> dict[str, Any]:
    """The data that the page needs to show a flag and to switch it."""
    return {"key": key.hex(), "value": value.decode(), "on": FLAGS[value.strip(JSON_SPACE)]}


def switch_flag(coordinator: Coordinator, request: Mapping[str, Any], client: str) -> dict[str, Any]:
    """Turn true into false or false into true, if the key still has the `expected` value. Its TTL stays."""
    wire.fields(request, "database", "key", "expected")
    store_of(coordinator)
    database, expected = number_field(request, "database", OWN), text_field(request, "expected")
    try:
        key = bytes.fromhex(request["key"])
    except (KeyError, TypeError, ValueError):
        raise InvalidArgument("key: must be the key's bytes in hexadecimal", field="key") from None
    if expected.strip(JSON_SPACE) not in FLAGS:
        raise InvalidArgument('expected: must be "true" or "false"', field="expected")
    value = b"false" if FLAGS[expected.strip(JSON_SPACE)] else b"true"
    logger.info(
        "%s asks to set the flag %r to %s", client, key, value.decode(), extra={"event": "flag_asked", "who": client}
    )
    command = codec.encode([b"SET", key, value, b"IFEQ", expected, b"KEEPTTL"], database)
    if outcome(coordinator.dispatch_once(command, timeout=SWITCH_S).value or b"") is None:
        raise wire.HttpRefusal("it has changed since it was listed, so it was not switched.", http_code="conflict")
    return flag_json(key, value)


def count_locks(coordinator: Coordinator) -> int:
    """How many locks and elected roles are held."""
    state = store_of(coordinator).hold()
    return sum(state.count(*names, OWN) for names in USERS_LOCKS)


def list_locks(coordinator: Coordinator, request: Mapping[str, Any]) -> dict[str, Any]:
    """The first roles and locks that are held, in the order of their names."""
    wire.fields(request)
    state = store_of(coordinator).hold()
    found = [one for names in USERS_LOCKS for one in locks_in(state, names, PAGE_SIZE)]
    locks = [
        {
            "name": readable(held.name.removeprefix(ROLE)),
            "kind": "elected role" if held.name.startswith(ROLE) else "lock",
            "holder": f"{holder:016x}",
            "host": None if held.host is None else readable(held.host.encode()),
            "pid": held.pid,
            "age_s": None if held.pid is None else held.age_s,
            "token": held.token,
            "ttl_ms": round(held.left_s * 1000),
        }
        for holder, held in found[:PAGE_SIZE]
    ]
    return {"locks": locks, "total": count_locks(coordinator), "page_size": PAGE_SIZE}


def locks_in(state: Snapshot, names: tuple[bytes, bytes | None], limit: int) -> Iterator[tuple[int, Held]]:
    """The first locks of a range, each after its holder's id. _store/locks.pxd describes their values."""
    for one in state.describe(*names, 0, limit, LOCK_BYTES, OWN):
        value, name = one["value"], one["key"].removeprefix(LOCK_PREFIX)
        token, holder, granted_ms = LOCK_VALUE.unpack_from(value.ljust(LOCK_VALUE.size, b"\0"))
        age_ms = max(0, state.now_ms - granted_ms)
        yield holder, held_from([name, token, one["ttl_ms"], age_ms, value[LOCK_VALUE.size :]])


def problems_json(coordinator: Coordinator, *, shows_names: bool) -> dict[str, Any]:
    """The fields of a report about the problems that running processes have posted.

    Subjects and messages name keys and locks, so they are left out without `shows_names`.
    """
    state = store_of(coordinator).hold()
    ranges = {
        kind: span(b"%b%b%b:" % (LOCK_PREFIX, problems.PREFIX, kind.encode()), None, None) for kind in problems.KINDS
    }
    listed = []
    for names in ranges.values():
        for _, held in locks_in(state, names, PROBLEMS_OF_A_KIND):
            if (one := problems.problem_of(held)) is not None:
                host = None if one.host is None else readable(one.host.encode())
                named = {"subject": readable(one.subject), "message": readable(one.message.encode())}
                listed.append(
                    {"kind": one.kind, "host": host, "pid": one.pid, "age_s": one.age_s}
                    | (named if shows_names else {})
                )
    return {"problems": listed, "problem_counts": {kind: state.count(*names, OWN) for kind, names in ranges.items()}}


def text_field(request: Mapping[str, Any], field: str) -> bytes:
    """A string of the request as UTF-8; empty if it is missing."""
    found = request.get(field, "")
    if not isinstance(found, str):
        raise InvalidArgument(f"{field}: must be a string", field=field)
    return found.encode(errors="surrogatepass")


def number_field(request: Mapping[str, Any], field: str, limit: int) -> int:
    """An integer of the request that is below `limit`; 0 if it is missing."""
    found = request.get(field, 0)
    if isinstance(found, bool) or not isinstance(found, int) or not 0 <= found < limit:
        raise InvalidArgument(f"{field}: must be an integer from 0 to {limit - 1}", field=field)
    return found
