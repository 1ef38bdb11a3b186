"""The admin endpoint's wire format: request validation, responses and error codes.

All functions are pure. A request must be a JSON object with no unknown fields. Validation errors name the offending
field. An error response looks like this:

    {"error": {"code": "change_in_progress", "message": "...", "retryable": true, "details": {...}}}

The codes are the stable codes from `tenure.errors`, so the client can raise the same exception class as the server. A
few are specific to HTTP, such as `not_found`, `method_not_allowed`, `forbidden`, `unsupported_media_type` and
`unsupported`.
"""

import inspect
import json
from typing import Any
lazy from collections.abc import Mapping

from tenure import errors
from tenure.engine._network.addresses import split
from tenure.engine.protocol import Change, MemberChange
from tenure.errors import InvalidArgument, Refused, TenureError, TooLarge
lazy from tenure.engine.protocol import Membership

__all__ = [
    "DEFAULT_TIMEOUT_S",
    "MAX_BODY_BYTES",
    "HttpRefusal",
    "check_known_fields",
    "error_code",
    "error_from_json",
    "error_json",
    "http_status",
    "membership_json",
    "parse_body",
    "parse_changes",
    "parse_timeout",
    "parse_transfer_target",
]

MAX_BODY_BYTES = 64 << 10
MAX_CHANGES = 32
DEFAULT_TIMEOUT_S = 10.0
MAX_TIMEOUT_S = 60.0

# HTTP status by error code. Any other code means a temporary refusal by this member, and maps to 503.
HTTP_STATUS_BY_CODE = {
    "invalid_argument": 400,
    "unauthorized": 401,
    "forbidden": 403,
    "not_found": 404,
    "unknown_member": 404,
    "method_not_allowed": 405,
    "conflict": 409,
    "already_member": 409,
    "not_a_learner": 409,
    "other_group": 409,
    "learner_behind": 409,
    "change_in_progress": 409,
    "would_lose_quorum": 409,
    "length_required": 411,
    "too_large": 413,
    "unsupported_media_type": 415,
    "not_leader": 421,
    "unsupported": 501,
    "timeout": 504,
    "outcome_unknown": 504,
}

ERRORS = {
    kind.code: kind
    for kind in vars(errors).values()
    if inspect.isclass(kind) and issubclass(kind, TenureError) and "code" in vars(kind)  # `LockHeld` inherits its code
}


class HttpRefusal(Refused):
    """An invalid HTTP request. `http_code` names the reason."""

    def __init__(self, message: str = "", /, *, http_code: str) -> None:
        super().__init__(message, http_code=http_code)
        self.http_code = http_code


def code_of(error: TenureError) -> str:
    """Return the error code for the response."""
    return error.http_code if isinstance(error, HttpRefusal) else error.code


def http_status(error: TenureError) -> int:
    """Return the HTTP status for an error."""
    return HTTP_STATUS_BY_CODE.get(code_of(error), 500 if isinstance(error, errors.StorageError) else 503)


def error_json(error: TenureError, **more: Any) -> dict[str, object]:
    """Format an error as a response body. Keyword arguments are added to the error's details."""
    details = {name: value for name, value in {**error.details, **more}.items() if value is not None}
    details.pop("http_code", None)
    return {
        "error": {
            "code": code_of(error),
            "message": str(error),
            "retryable": error.retryable,
            "details": {name: value if is_json_value(value) else str(value) for name, value in details.items()},
        }
    }


def is_json_value(value: object) -> bool:
    """Whether the value can be encoded as JSON."""
    return isinstance(value, str | int | float | bool)


def error_code(body: Mapping[str, object]) -> str | None:
    """Return the error code in a response, or None if there is none."""
    error = body.get("error")
    code = error.get("code") if isinstance(error, dict) else None
    return code if isinstance(code, str) else None


def error_from_json(body: Any) -> TenureError | None:
    """Rebuild the exception from an error response. Returns None for any other response."""
    payload = body.get("error") if isinstance(body, dict) else None
    if not isinstance(payload, dict) or not isinstance(payload.get("code"), str):
        return None
    code, message = payload["code"], str(payload.get("message", payload["code"]))
    details = payload.get("details")
    known: dict[str, Any] = dict(details) if isinstance(details, dict) else {}
    kind = ERRORS.get(code)
    if kind is None:
        return HttpRefusal(message, http_code=code)
    parameters = inspect.signature(kind).parameters
    if any(parameter.kind is inspect.Parameter.VAR_KEYWORD for parameter in parameters.values()):
        return kind(message, **known)
    arguments = {name: known[name] for name in parameters if name in known}
    try:
        error = kind(message, **arguments)
    except TypeError:  # the response lacks a required constructor argument
        return Refused(message, code=code)
    error.details |= known
    return error


# ------------------------------------------------------------------------------------------------------------ requests


def parse_body(body: bytes) -> dict[str, object]:
    """Parse a request body as a JSON object. An empty body counts as an empty object."""
    if len(body) > MAX_BODY_BYTES:
        raise TooLarge("the body is too large", size_bytes=len(body), limit_bytes=MAX_BODY_BYTES)
    try:
        request = json.loads(body) if body else {}
    except (ValueError, RecursionError) as error:
        raise InvalidArgument(f"the body is not JSON: {error}", field="body") from None
    if not isinstance(request, dict):
        raise InvalidArgument("the body is not a JSON object", field="body")
    return request


def check_known_fields(request: Mapping[str, object], *known: str) -> None:
    """Refuse a request with unknown fields."""
    unknown = sorted(set(request) - set(known))
    if unknown:
        raise InvalidArgument(f"unknown fields: {', '.join(unknown)}", field=unknown[0])


def parse_timeout(request: Mapping[str, object]) -> float:
    """Return the request's `timeout_s`, validated, or the default."""
    value = request.get("timeout_s", DEFAULT_TIMEOUT_S)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidArgument(f"timeout_s: {value!r} is not a number of seconds", field="timeout_s")
    if not 0 < value <= MAX_TIMEOUT_S:
        raise InvalidArgument(f"timeout_s: must be above 0 and at most {MAX_TIMEOUT_S:g} seconds", field="timeout_s")
    return float(value)


def parse_member_id(request: Mapping[str, object], field: str) -> int:
    """Return a field of the request, validated as a member id."""
    value = request.get(field)
    if isinstance(value, bool) or not isinstance(value, int) or not 0 < value < 1 << 64:
        raise InvalidArgument(f"{field}: {value!r} is not a member id (expected a positive integer)", field=field)
    return value


def parse_transfer_target(request: Mapping[str, object]) -> int | None:
    """Return the target of a leadership transfer, or None to let the leader choose."""
    return None if request.get("target") is None else parse_member_id(request, "target")


def parse_address_field(request: Mapping[str, object], field: str) -> str:
    """Return a field of the request, after checking that it is a valid "host:port" to connect to."""
    value = request.get(field)
    if not isinstance(value, str) or len(value) > 300 or split(field, value)[1] == 0:
        raise InvalidArgument(f"{field}: {value!r} is not host:port", field=field)
    return value


def parse_changes(request: Mapping[str, object]) -> tuple[list[MemberChange], dict[int, str]]:
    """Parse a request into its membership changes and the admin addresses of any new members."""
    if "changes" not in request:
        items: Any = [{name: value for name, value in request.items() if name != "timeout_s"}]
    else:
        check_known_fields(request, "changes", "timeout_s")
        items = request["changes"]
    if not isinstance(items, list) or not 0 < len(items) <= MAX_CHANGES or not all(is_object(item) for item in items):
        raise InvalidArgument(f"changes: expected a list of 1 to {MAX_CHANGES} objects", field="changes")
    changes = [parse_change(item) for item in items]
    if len({item.id for item in changes}) != len(changes):
        raise InvalidArgument("changes: specify at most one change for each member", field="changes")
    return changes, {item["id"]: parse_address_field(item, "admin") for item in items if item.get("admin") is not None}


def is_object(value: object) -> bool:
    return isinstance(value, dict)


def parse_change(request: Mapping[str, object]) -> MemberChange:
    """Parse one membership change."""
    check_known_fields(request, "change", "id", "address", "admin")
    try:
        change = Change(str(request.get("change")))
    except ValueError:
        known = ", ".join(Change)
        raise InvalidArgument(f"change: {request.get('change')!r} is not one of {known}", field="change") from None
    id = parse_member_id(request, "id")
    if change in (Change.ADD_LEARNER, Change.ADD_VOTER):
        return MemberChange(change, id, parse_address_field(request, "address"))
    if request.get("address") is not None:
        raise InvalidArgument(f"address: only allowed when adding a member, not for {change}", field="address")
    return MemberChange(change, id)


# ------------------------------------------------------------------------------------------------------------- answers


def membership_json(membership: Membership, admins: Mapping[int, str]) -> dict[str, object]:
    """Convert a membership to JSON data, adding the known admin addresses from `admins`."""
    return {
        "index": membership.index,
        "joint": membership.joint,
        "voters": list(membership.voters),
        "outgoing": list(membership.outgoing),
        "learners": list(membership.learners),
        "learners_next": list(membership.learners_next),
        "auto_leave": membership.auto_leave,
        "members": [
            {
                "id": member.id,
                "address": member.address,
                "admin": admins.get(member.id),
                "voter": member.voter,
                "learner": member.learner,
                "outgoing": member.outgoing,
                "leader": member.leader,
            }
            for member in membership.members
        ],
    }
