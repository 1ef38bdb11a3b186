"""Keys, flags and locks as the admin page shows them.

Listings come from this member's own memory without asking a quorum: they must work during an outage, and viewing them
must not change the latencies that the page reports. Each answer has a bounded size, however large the keys and values
are.
"""

from __future__ import annotations

import logging
import struct
from typing import TYPE_CHECKING, Any

from tenure._api.commands import outcome
from tenure._api.locks.claims import ROLE
from tenure._api.snapshots import span
from tenure._redis import codec
from tenure._store.machine import KeyValueMachine
from tenure.adapters.space import OWN
from tenure.admin import wire
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure.coordinator.coordinator import Coordinator

__all__: list[str] = []

logger = logging.getLogger("tenure.admin")

PAGE_SIZE = 50
READ_BYTES = 1024  # of each key, value and element
SHOWN_CHARACTERS = 300  # of a value
SWITCH_S = 4.0  # less than the time that the server allows a request
LOCK_PREFIX = b"lock"
LOCK_RANGE = span(LOCK_PREFIX, None, None)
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
    return store_of(coordinator).hold().count(*LOCK_RANGE, OWN)


def list_locks(coordinator: Coordinator, request: Mapping[str, Any]) -> dict[str, Any]:
    """The first locks that are held, in the order of their names."""
    wire.fields(request)
    state = store_of(coordinator).hold()
    locks = []
    for one in state.describe(*LOCK_RANGE, 0, PAGE_SIZE, READ_BYTES, OWN):
        name = one["key"].removeprefix(LOCK_PREFIX)
        token, holder = struct.unpack_from("=QQ", one["value"])  # `Held` of _store/locks.pyx
        locks.append(
            {
                "name": readable(name.removeprefix(ROLE)),
                "kind": "elected role" if name.startswith(ROLE) else "lock",
                "holder": f"{holder:016x}",
                "token": token,
                "ttl_ms": one["ttl_ms"],
            }
        )
    return {"locks": locks, "total": state.count(*LOCK_RANGE, OWN), "page_size": PAGE_SIZE}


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
