"""The fast paths of `store.json.get` must match `json.loads`."""

import importlib.util
import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tenure._api.json_values import JsonValues, fast_decoder
from tenure.errors import InvalidArgument

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters()),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=2), inner, max_size=3),
    max_leaves=6,
)
TEXTS = (
    VALUES.map(lambda value: json.dumps(value).encode())
    | st.from_regex(r"-?[0-9]{0,12}\.?[0-9]{0,12}", fullmatch=True).map(str.encode)
    | st.text("-+.0159eE truefals[]", max_size=8).map(str.encode)
)


class Echo:
    """A fake store that returns each key as its value."""

    def _get_now(self, key, timeout, max_age):
        return key


@pytest.mark.system
@settings(max_examples=1500)
@given(TEXTS)
@example(b"-0")
@example(b"-0.0")
@example(b"01")
@example(b"1e999")
@example(b"18446744073709551617")
@example(b'"\\ud800"')
@example(b'"\xed\xa0\x80"')
@example(b'{"a":1,"a":2}')
@example(b"\xef\xbb\xbf12")
@example("[1]".encode("utf-16"))
@example(b"1\0")
def test_json_get_matches_json_loads(text):
    assert (fast_decoder() is None) == (importlib.util.find_spec("msgspec") is None)
    try:
        expected = json.loads(text)
    except ValueError:
        with pytest.raises(InvalidArgument, match="is not JSON"):
            JsonValues(Echo()).get(text)
    else:
        assert repr(JsonValues(Echo()).get(text)) == repr(expected)


@pytest.mark.parametrize(
    "part", [b"1e999", b"NaN", b"9" * 400, b"0." + b"1" * 400, b'"\\ud800"', b"[" * 200 + b"]" * 200, b'{"a":1,"a":2}']
)
def test_a_large_document_is_decoded_like_json_loads(part):
    text = b'["%b",%b]' % (b"x" * 5000, part)
    assert repr(JsonValues(Echo()).get(text)) == repr(json.loads(text))


@pytest.mark.parametrize("text", [b"[" * 200_000 + b"]" * 200_000, b"9" * 200_000], ids=["deep", "long number"])
def test_a_document_beyond_the_limits_of_json_loads_is_refused(text):
    with pytest.raises(InvalidArgument, match="is not JSON"):
        JsonValues(Echo()).get(text)
