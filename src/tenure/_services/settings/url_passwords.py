"""Finds and masks the passwords in URLs. It accepts invalid URLs too, since a mistyped one still holds a password."""

import json
import re
from typing import Any
from urllib.parse import unquote

SECRET_MASK = "**********"  # shown in place of a secret
PASSWORD_PATTERN = re.compile(
    r"""
    (?::[/\\]{1,4} (?:\[[^\[\]/]*\] | [^:/?\#\[\s])*+ : (?P<of_user>
        [^/?]+  # up to the last @ before the path
        | (?!\d+(?:[/?,\s"]|$)) [^@]{1,200}  # no port number, so a password with a slash that was not escaped
    ) (?=@))
    | [?&;\s] \w*(?:password|passwd|pwd)= (?P<in_query>[^&]+)
    """,
    re.VERBOSE | re.IGNORECASE,
)
NEXT_HOST_PATTERN = re.compile(r"(@[^@,]*,[^@,:]*:)")  # in a URL with several hosts, each may have its own password


def passwords_in(text: str) -> list[str]:
    """Return the passwords of the URLs in `text`, both as they are written and without percent-encoding."""
    found = (match[match.lastgroup or 0] for match in PASSWORD_PATTERN.finditer(text))
    written = [password for part in found for password in NEXT_HOST_PATTERN.split(part)[::2]]
    return [*written, *map(unquote, written)]


def mask_match(match: re.Match[str]) -> str:
    parts = NEXT_HOST_PATTERN.split(password := match[match.lastgroup or 0])
    return match[0].removesuffix(password) + SECRET_MASK.join(["", *parts[1::2], ""])


def mask_strings(value: Any) -> Any:
    """Mask the passwords in all strings of parsed JSON."""
    if isinstance(value, dict):
        return {mask_strings(key): mask_strings(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(mask_strings, value))
    return PASSWORD_PATTERN.sub(mask_match, value) if isinstance(value, str) else value


def mask_passwords(stored: bytes) -> bytes:
    """Mask the passwords in a stored value, which is JSON or text. A value without any is returned unchanged."""
    try:
        masked = mask_strings(value := json.loads(stored))
        return stored if masked == value else json.dumps(masked, ensure_ascii=False).encode(errors="replace")
    except ValueError, RecursionError:
        masked = mask_strings(text := stored.decode(json.detect_encoding(stored), "replace"))
        return stored if masked == text else str(masked).encode(errors="replace")
