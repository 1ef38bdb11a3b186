"""Keeps secrets out of the messages with which a model rejects a value.

pydantic's own messages never show the input, but a validator's can. What a validator says about a secret field is
always withheld. Its other messages are withheld if they contain a few consecutive characters of a secret. This happens
where the error is caught, so it covers the admin page, logs and exceptions alike.
"""

import contextlib
import json
from typing import Any
lazy from collections.abc import Mapping, Set

from tenure._process.signals import is_from_signal_handler
from tenure._services.settings.hints import keys_read_for, pydantic_fields_of

WITHHELD_ERROR = "the model's own code rejected it, with a message that may quote a secret"
QUOTE_LENGTH = 4
QUOTING_PROBLEMS = frozenset({"value_error", "assertion_error", "union_tag_invalid"})


def secrets_in(model: type, keys: Set[str | None], values: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the secrets that the validators of `model` may see, by key: the stored `values`, or else the defaults."""
    defaults = {
        key: default_secret(field)
        for name, field in pydantic_fields_of(model).items()
        if name in keys
        for key in keys_read_for(name, field)
    }
    return defaults | {key: value for key, value in values.items() if not keys.isdisjoint((key, None))}


def default_secret(field: Any) -> bytes:
    """Return the default of a secret field, which often comes from the environment. Empty if it is not a plain one."""
    try:
        default = field.get_default(call_default_factory=True)
        secret = default.get_secret_value() if hasattr(default, "get_secret_value") else default
    except Exception as error:  # a factory may raise anything
        if is_from_signal_handler(error):
            raise
        return b""
    return secret if isinstance(secret, bytes) else json.dumps(secret).encode() if isinstance(secret, str) else b""


def problems_in(error: Any, secrets: Mapping[str, bytes]) -> list[Any]:
    """Return the problems in one of pydantic's errors, with safe messages. `secrets` are stored values, by key."""
    problems: list[Any] = error.errors()
    for problem in problems:
        if problem["type"] in QUOTING_PROBLEMS or "url" not in problem:  # only pydantic's own types have a URL
            is_secret = bool(problem["loc"]) and problem["loc"][0] in secrets
            problem["msg"] = WITHHELD_ERROR if is_secret else without_quotes(problem["msg"], secrets)
    return problems


def without_quotes(message: str, secrets: Mapping[str, bytes]) -> str:
    """Return `message`, unless it quotes one of `secrets`."""
    folded = message.casefold()
    for text in filter(None, map(text_of_secret, set(secrets.values()))):
        length = min(QUOTE_LENGTH, len(text))
        if any(folded[start : start + length] in text for start in range(len(folded) - length + 1)):
            return WITHHELD_ERROR
    return message


def text_of_secret(stored: bytes) -> str:
    """Return a stored value as a validator sees it: without the quotes and escapes of JSON."""
    text = stored.decode(json.detect_encoding(stored), "ignore")
    with contextlib.suppress(ValueError, RecursionError):
        text = str(json.loads(text, parse_float=str))
    return text.casefold()
