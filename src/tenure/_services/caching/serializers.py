"""Thread-safe serializers for the results of `store.cached`.

JSON turns dictionary keys into strings. A result with other keys is stored with a mark, and its keys are converted back
according to the function's return annotation. It is refused unless that restores them exactly. A second mark says that
the annotation also restores the result's enum members and tuples; see `restorers`. A result that neither way can store
gets a third mark, and is converted like a record; see `converted_results`.

Each result ends with a *signature*, which identifies the function that computed it (see `digests`) and the classes that
it declares. Stored results may lack one, and are then accepted by any function. A loader ignores any other bytes
between a result and its signature, where release c2fd04af puts a random number.
"""

import hashlib
import json
import operator
import pickle
import re
from functools import cached_property
from typing import Any
lazy from collections.abc import Callable

from tenure._api.json_values import encode_json, fast_decoder, from_json, has_converted_keys, make_encoder
from tenure._process.signals import is_from_signal_handler
from tenure._services.caching.converted_results import ResultConverter
from tenure._services.caching.pickling import pickle_result
from tenure._services.caching.restorers import build_restorer, has_same_keys, is_faithful
from tenure.errors import InvalidArgument
lazy from tenure._services.caching.annotations import ReturnAnnotation
lazy from tenure._services.caching.restorers import Restorer

CONVERTED_KEYS_MARK = b"!"  # follows the signature
TYPED_MARK, RECORD_MARK = b" typed", b" record"  # precede the signature, and imply the mark after it
PICKLE_HINT = 'or pass serializer="pickle"'
CONVERTED_KEYS_ERROR = (
    "value: cannot be stored as JSON: a dictionary key is not a string, and would come back as one: give the function "
    f"a return annotation with the type of the keys, such as `dict[int, str]`, {PICKLE_HINT}"
)
UNDECLARED_HINT = f"declare the result's type in the function's return annotation, return plain data, {PICKLE_HINT}"
CHANGED_ERROR = (
    "value: cannot be stored as JSON, since it would be read back as another value: return the classes that the return "
    f"annotation declares, without anything that their fields do not store, {PICKLE_HINT}"
)
UNRESOLVED_HINT = "{}. The return annotation names {}, which is not defined at run time"
SIGNATURE_PATTERN, MAX_SIGNATURE_BYTES = re.compile(rb" #[0-9a-f]{16}!?\Z"), 19
MAX_SHORT_BYTES = 64  # up to this length of a stored result, no parser is much faster than `scan_json`

decoder: Any = json.JSONDecoder()
scan_json = decoder.scan_once  # `json.loads` would dominate the cost of a cache hit

encode_with_enums = make_encoder(default=operator.attrgetter("_value_")).encode


class OtherFunction(ValueError):
    """A stored result has the signature of another function."""


def signature_of(digest: bytes, variant: bytes) -> bytes:
    """Return the signature for a function's digest. Calls with different variants do not share results."""
    return b" #" + hashlib.sha256(digest + variant).hexdigest()[:16].encode()


def is_signed(value: bytes) -> bool:
    """Whether a stored result ends with a signature."""
    return SIGNATURE_PATTERN.search(value[-MAX_SIGNATURE_BYTES:]) is not None


def has_other_signature(value: bytes, signature: bytes) -> bool:
    """Whether a stored result belongs to another function, or to another variant of the call."""
    return is_signed(value) and signature not in value[-MAX_SIGNATURE_BYTES:]


def parse_result(value: bytes, end: int) -> Any:
    """Decode the JSON at the start of a stored result, whose marks and signature are `value[end:]`."""
    # Release c2fd04af may put a number after the JSON. Checking the last byte avoids parsing such a result twice.
    if value[end - 1] in b']}"' and fast_decoder() is not None:
        try:
            return from_json(b"", value[:end])
        except InvalidArgument:  # other bytes follow the JSON
            pass
    return decoder.raw_decode(value.decode())[0]


class JsonResults:
    """Encodes one function's results as JSON."""

    def __init__(self, annotation: ReturnAnnotation) -> None:
        self._annotation = annotation

    @cached_property
    def _restore(self) -> Restorer:
        return build_restorer(self._annotation.hint)

    @cached_property
    def _restore_classes(self) -> Restorer | None:
        """None if the annotation declares no class that JSON loses."""
        restore = build_restorer(self._annotation.hint, classes := list[type]())
        return restore if classes else None

    @cached_property
    def _converter(self) -> ResultConverter:
        return ResultConverter(self._annotation.hint)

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

    def dump(self, result: object, signature: bytes) -> bytes:
        if (value := self._dump_with_classes(result)) is not None:
            return value + TYPED_MARK + signature + CONVERTED_KEYS_MARK
        try:
            return self._dump_plain(result, signature)
        except InvalidArgument as error:
            problem = str(error)
        if self._annotation.layout:
            try:
                if (value := self._converter.dump(result)) is not None:
                    return value + RECORD_MARK + signature + CONVERTED_KEYS_MARK
                problem = CHANGED_ERROR
            except InvalidArgument as error:
                if error.details.get("field") == "model":
                    problem = (
                        f"value: cannot be stored as JSON: {str(error).removeprefix('model: ')}: {UNDECLARED_HINT}"
                    )
            except Exception as error:  # a model's validation can raise anything, and may quote a secret
                if is_from_signal_handler(error):
                    raise
                problem = CHANGED_ERROR
        if names := dict.fromkeys(self._annotation.undefined_names):
            problem = UNRESOLVED_HINT.format(problem, " and ".join(f"`{name}`" for name in names))
        raise InvalidArgument(problem, field="value")

    def _dump_plain(self, result: object, signature: bytes) -> bytes:
        try:
            value = encode_json(result)
        except InvalidArgument as error:
            raise InvalidArgument(f"{error}: {UNDECLARED_HINT}", field="value") from None
        if not has_converted_keys(result, value):
            return value + signature
        try:
            if has_same_keys(result, self._restore(json.loads(value))):
                return value + signature + CONVERTED_KEYS_MARK
        except Exception as error:  # evaluating an annotation can raise anything
            if is_from_signal_handler(error):
                raise
        raise InvalidArgument(CONVERTED_KEYS_ERROR, field="value")

    def loader(self, signature: bytes) -> Callable[[bytes], Any]:
        """Return the function that decodes the results with this signature. It is on the path of a cache hit."""

        def load(value: bytes) -> Any:
            if value.endswith(signature):
                if len(value) <= MAX_SHORT_BYTES:
                    return scan_json(value.decode(), 0)[0]
                return parse_result(value, -len(signature))
            if value.endswith(signature + CONVERTED_KEYS_MARK):
                end = -len(signature) - len(CONVERTED_KEYS_MARK)
                if value.endswith(TYPED_MARK, 0, end):
                    return (self._restore_classes or self._restore)(parse_result(value, end - len(TYPED_MARK)))
                if value.endswith(RECORD_MARK, 0, end):
                    return self._converter.load(value[: end - len(RECORD_MARK)])
                return self._restore(parse_result(value, end))
            if is_signed(value):
                raise OtherFunction
            return parse_result(value, len(value))

        return load


class PickledResults:
    """Encodes one function's results with `pickle`."""

    def __init__(self, annotation: ReturnAnnotation) -> None:
        self._annotation = annotation

    def dump(self, result: object, signature: bytes) -> bytes:
        return pickle_result(result, self._annotation.types) + signature

    def loader(self, signature: bytes) -> Callable[[bytes], Any]:
        """See `JsonResults`."""

        def load(value: bytes) -> Any:
            if not value.endswith(signature) and is_signed(value):
                raise OtherFunction
            return pickle.loads(value)

        return load


SERIALIZERS: dict[str, type[JsonResults | PickledResults]] = {"json": JsonResults, "pickle": PickledResults}
