"""Thread-safe serializers for the results of `store.cached`.

JSON turns dictionary keys into strings. A result with other keys is stored with a mark, and its keys are converted back
according to the function's return annotation. It is refused unless that restores them exactly. A second mark says that
the annotation also restores the result's enum members and tuples; see `restorers`.

Each result ends with a *signature*, which identifies the function that computed it; see `digests`. Stored results may
lack one, and are then accepted by any function. A random *nonce* precedes the signature, except in the results of
release 25a58941. It tells apart equal results of different computations; see `computation`.
"""

import contextlib
import hashlib
import inspect
import json
import operator
import pickle
import re
import secrets
import weakref
from functools import cached_property, partial
from typing import Any, get_type_hints
lazy from collections.abc import Callable

from tenure._api.json_values import encode_json, has_converted_keys, make_encoder
from tenure._process.signals import is_from_signal_handler
from tenure._process.signatures import annotated_signature
from tenure._services.caching.restorers import build_restorer, has_same_keys, is_faithful
from tenure.errors import InvalidArgument
lazy from tenure._services.caching.restorers import Restorer

PICKLE_PROTOCOL = 5  # readable by every supported Python version
CONVERTED_KEYS_MARK = b"!"  # follows the signature. Older releases ignore both, like anything after a result
TYPED_MARK = b" typed"  # precedes the nonce, where release 25a58941 ignores it, and restores only the keys
NONCE_BYTES = 18
CONVERTED_KEYS_ERROR = (
    "value: cannot be stored as JSON: a dictionary key is not a string, and would come back as one: give the function "
    'a return annotation with the type of the keys, such as `dict[int, str]`, or pass serializer="pickle"'
)
SIGNATURE_PATTERN, MAX_SIGNATURE_BYTES = re.compile(rb" #[0-9a-f]{16}!?\Z"), 19
ENDING_PATTERN, MAX_ENDING_BYTES = re.compile(rb" @([0-9a-f]{16})( #[0-9a-f]{16})!?\Z"), 37

decoder: Any = json.JSONDecoder()
parse_json, scan_json = decoder.raw_decode, decoder.scan_once  # `json.loads` would dominate the cost of a cache hit

encode_with_enums = make_encoder(default=operator.attrgetter("_value_")).encode


class OtherFunction(ValueError):
    """A stored result has the signature of another function."""


def signature_of(digest: bytes, variant: bytes) -> bytes:
    """Return the signature for a function's digest. Calls with different variants do not share results."""
    return b" #" + hashlib.sha256(digest + variant).hexdigest()[:16].encode()


def new_ending(signature: bytes) -> bytes:
    """Return the bytes that follow a newly computed result: a nonce and the signature."""
    return b" @" + secrets.token_hex(8).encode() + signature


def nonce_of_other(value: bytes, signature: bytes) -> bytes | None:
    """Return the nonce of a stored result that has another signature. None if it has this one, or has no nonce."""
    ending = ENDING_PATTERN.search(value[-MAX_ENDING_BYTES:])
    return None if ending is None or ending[2] == signature else ending[1]


def is_signed(value: bytes) -> bool:
    """Whether a stored result ends with a signature."""
    return SIGNATURE_PATTERN.search(value[-MAX_SIGNATURE_BYTES:]) is not None


class JsonResults:
    """Encodes one function's results as JSON."""

    def __init__(self, function: Callable[..., object]) -> None:
        inner: Any = inspect.unwrap(function)
        while isinstance(inner, partial):
            inner = inspect.unwrap(inner.func)
        self._function: Callable[[], Any] = lambda: None
        with contextlib.suppress(TypeError):  # weakly, since the background thread may outlast a call
            self._function = weakref.ref(getattr(inner, "__func__", inner))

    @cached_property
    def _restore(self) -> Restorer:
        return build_restorer(self._hint)

    @cached_property
    def _restore_classes(self) -> Restorer | None:
        """None if the annotation declares no class that JSON loses."""
        restore = build_restorer(self._hint, classes := list[type]())
        return restore if classes else None

    @cached_property
    def _hint(self) -> Any:
        inner = self._function()
        # Resolved late and alone, since other annotations may name what only a type checker imports.
        if (hint := annotated_signature(inner).return_annotation) is inspect.Signature.empty:
            return Any
        holder = type("Holder", (), {"__annotations__": {"result": hint}})
        return get_type_hints(holder, getattr(inner, "__globals__", {}))["result"]

    def _dump_with_classes(self, result: object) -> bytes | None:
        """Return the JSON of `result`, if the annotation declares classes and gives none to the wrong part of it."""
        try:
            if (restore := self._restore_classes) is not None:
                value = encode_with_enums(result).encode()
                if is_faithful(result, restored := restore(json.loads(value))) and has_same_keys(result, restored):
                    return value
        except Exception as error:  # evaluating an annotation can raise anything
            if is_from_signal_handler(error):
                raise
        return None

    def dump(self, result: object, ending: bytes) -> bytes:
        if (value := self._dump_with_classes(result)) is not None:
            return value + TYPED_MARK + ending + CONVERTED_KEYS_MARK
        try:
            value = encode_json(result)
        except InvalidArgument as error:
            raise InvalidArgument(f'{error}: return plain data, or pass serializer="pickle"', field="value") from None
        if not has_converted_keys(result, value):
            return value + ending
        try:
            if has_same_keys(result, self._restore(json.loads(value))):
                return value + ending + CONVERTED_KEYS_MARK
        except Exception as error:  # evaluating an annotation can raise anything
            if is_from_signal_handler(error):
                raise
            raise InvalidArgument(CONVERTED_KEYS_ERROR, field="value") from error
        raise InvalidArgument(CONVERTED_KEYS_ERROR, field="value")

    def loader(self, signature: bytes) -> Callable[[bytes], Any]:
        """Return the function that decodes the results with this signature. It is on the path of a cache hit."""

        def load(value: bytes) -> Any:
            if value.endswith(signature):
                return scan_json(value.decode(), 0)[0]
            if value.endswith(signature + CONVERTED_KEYS_MARK):
                is_typed = value.endswith(TYPED_MARK, 0, -NONCE_BYTES - len(signature) - len(CONVERTED_KEYS_MARK))
                restore = (is_typed and self._restore_classes) or self._restore
                return restore(parse_json(value.decode())[0])
            if is_signed(value):
                raise OtherFunction
            return parse_json(value.decode())[0]

        return load


class PickledResults:
    """Encodes one function's results with `pickle`."""

    def __init__(self, function: Callable[..., object]) -> None:
        pass

    def dump(self, result: object, ending: bytes) -> bytes:
        return pickle.dumps(result, PICKLE_PROTOCOL) + ending

    def loader(self, signature: bytes) -> Callable[[bytes], Any]:
        """See `JsonResults`."""

        def load(value: bytes) -> Any:
            if not value.endswith(signature) and is_signed(value):
                raise OtherFunction
            return pickle.loads(value)

        return load


SERIALIZERS: dict[str, type[JsonResults | PickledResults]] = {"json": JsonResults, "pickle": PickledResults}
