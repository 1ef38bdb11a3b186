"""Key encoding preserves sort order, even with a suffix appended."""

from base64 import b64encode
from decimal import Decimal

from hypothesis import given
from hypothesis import strategies as st

from tenure.adapters.dynamodb import keys, numbers

texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=8) | st.text("\x00\x01a\xff", max_size=6)
binaries = st.binary(max_size=6) | st.lists(st.sampled_from([0, 1, 254, 255]), max_size=5).map(bytes)
decimals = st.decimals(allow_nan=False, allow_infinity=False, places=3, min_value=-2000, max_value=2000) | st.builds(
    lambda digits, exponent: Decimal(digits).scaleb(exponent), st.integers(-(10**12), 10**12), st.integers(-118, 112)
)
tails = st.binary(max_size=4)


def in_order(one, other, first: bytes, second: bytes) -> bool:
    return (first < second) == (one < other) and (first == second) == (one == other)


@given(texts, texts)
def test_strings_are_sorted_by_utf8_bytes(one, other):
    assert in_order(one.encode(), other.encode(), keys.encode_attribute("S", one), keys.encode_attribute("S", other))


@given(binaries, binaries)
def test_binaries_are_sorted_by_unsigned_bytes(one, other):
    first, second = (keys.encode_attribute("B", b64encode(binary).decode()) for binary in (one, other))
    assert in_order(one, other, first, second)


@given(decimals, decimals)
def test_numbers_are_sorted_by_value(one, other):
    first, second = (keys.encode_attribute("N", numbers.canonical_number(str(number))) for number in (one, other))
    assert in_order(one, other, first, second)


@given(decimals, decimals, tails, tails)
def test_suffix_does_not_affect_the_order_of_numbers(one, other, tail, other_tail):
    if one < other:
        first, second = (keys.encode_attribute("N", numbers.canonical_number(str(number))) for number in (one, other))
        assert first + tail < second + other_tail


@given(texts, texts, tails, tails)
def test_suffix_does_not_affect_the_order_of_strings(one, other, tail, other_tail):
    if one.encode() < other.encode():
        assert keys.encode_attribute("S", one) + tail < keys.encode_attribute("S", other) + other_tail


@given(binaries, binaries, tails)
def test_prefix_range_contains_exactly_the_binaries_with_that_prefix(one, other, tail):
    opening = keys.encode_prefix("B", b64encode(one).decode())
    key = keys.encode_attribute("B", b64encode(other).decode()) + tail
    end = keys.prefix_end(opening)
    if opening:
        assert (opening <= key and (end is None or key < end)) == other.startswith(one)


@given(st.binary(max_size=5), st.binary(max_size=5))
def test_prefix_upper_bound_exceeds_every_key_with_that_prefix(prefix, tail):
    end = keys.prefix_end(prefix)
    if end is None:
        assert not prefix.strip(b"\xff")
    else:
        assert prefix + tail < end
        assert not end.startswith(prefix)
