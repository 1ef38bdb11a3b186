"""The admin page's write actions: toggling a flag, requesting or cancelling a run, and revoking a lock.

An action never overwrites data that has changed since the page listed it. Actions are logged with the client's address,
but without values that could be secret. All functions are thread-safe.
"""

lazy from collections.abc import Mapping

from tenure._api.codec import encode
from tenure._api.commands import outcome, seconds_until
from tenure._api.lock_names import is_listed
from tenure._observation.inspection import INTERNAL_DATABASE
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._services.locks.revocation import MAX_TOKEN, revoke
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX
from tenure._services.schedules.run_now import request_run
from tenure.admin import wire
from tenure.admin.contents import (
    JSON_BOOLEANS,
    JSON_SPACE,
    flag_json,
    hex_field,
    number_field,
    text_field,
)
from tenure.admin.page_groups import INSPECT_TIMEOUT_S, backend_for_key, inspect_groups, require_group
from tenure.errors import InvalidArgument
lazy from tenure._api.groups import Groups

__all__: list[str] = []

logger = get_logger("tenure.admin")


def toggle_flag(groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
    """Toggle a flag if it still has the `expected` value. Keeps the key's TTL."""
    wire.check_known_fields(request, "database", "key", "expected")
    database, expected = number_field(request, "database", INTERNAL_DATABASE), text_field(request, "expected")
    key = hex_field(request, "key")
    if expected.strip(JSON_SPACE) not in JSON_BOOLEANS:
        raise InvalidArgument('expected: must be "true" or "false"', field="expected")
    if database == 0:
        groups.check_key(key)
    value = b"false" if JSON_BOOLEANS[expected.strip(JSON_SPACE)] else b"true"
    logger.info(
        "%s asked to set the flag %r to %s", client, key, value.decode(), extra={"event": "flag_asked", "who": client}
    )
    backend = backend_for_key(groups, key, database)
    if (
        outcome(backend.send(encode([b"SET", key, value, b"IFEQ", expected, b"KEEPTTL"], database), INSPECT_TIMEOUT_S))
        is None
    ):
        raise wire.HttpRefusal(
            "the flag has changed since it was listed, so it was not switched.", http_code="conflict"
        )
    return flag_json(key, value)


def request_extra_run(groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
    """Request an extra run of a schedule. One of the processes that run the schedule will start it."""
    wire.check_known_fields(request, "id")
    name = hex_field(request, "id")
    logger.info("%s requested a run of the schedule %r", client, name, extra={"event": "run_asked", "who": client})
    if not request_run(backend_for_key(groups.whole or groups, RECORD_PREFIX + name), name, INSPECT_TIMEOUT_S):
        raise wire.HttpRefusal("no schedule has this name.", http_code="not_found")
    return {}


def cancel_extra_run(groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
    """Withdraw the request for an extra run, unless a process has already started that run."""
    wire.check_known_fields(request, "id")
    name = hex_field(request, "id")
    logger.info("%s cancelled a run of the schedule %r", client, name, extra={"event": "run_cancelled", "who": client})
    backend = backend_for_key(groups.whole or groups, RECORD_PREFIX + name)
    if not outcome(backend.send(encode([b"DEL", REQUEST_PREFIX + name]), INSPECT_TIMEOUT_S)):
        raise wire.HttpRefusal("the run has already started, or was already cancelled.", http_code="conflict")
    return {}


def revoke_lock(groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
    """Revoke a lock, role or permit if its fencing token still matches the request's `token`."""
    wire.check_known_fields(request, "id", "token")
    name, token, deadline = (
        hex_field(request, "id"),
        number_field(request, "token", MAX_TOKEN),
        now_s() + INSPECT_TIMEOUT_S,
    )
    logger.info(
        "%s asked to revoke token %d of %r", client, token, name, extra={"event": "revoke_asked", "who": client}
    )
    inspection = inspect_groups(groups)
    for backend, part in zip(groups.backends, inspection.parts, strict=True) if is_listed(name) else ():
        locks = part.locks((name, name + b"\0"), 1)
        if any(held.token == token for _, held in locks) and revoke(backend, name, token, seconds_until(deadline)):
            return {}
    for group in inspection.missing:  # the lock may be there
        require_group(inspection, group)
    raise wire.HttpRefusal("that holder no longer has the lock, so nothing was revoked.", http_code="conflict")
