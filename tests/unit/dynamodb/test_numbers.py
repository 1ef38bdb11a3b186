"""Numbers are normalized and validated as on AWS."""

from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenure.adapters.dynamodb import numbers
from tenure.adapters.dynamodb.errors import ApiError

exact = st.builds(
    lambda sign, digits, exponent: Decimal((sign, tuple(map(int, str(digits))), exponent)),
    st.integers(0, 1),
    st.integers(0, 10**38 - 1),
    st.integers(-130, 87),
).filter(lambda number: not number or -130 <= number.adjusted() <= 125)


@pytest.mark.parametrize(
    ("written", "kept"),
    [
        ("00042", "42"),
        ("1.0", "1"),
        ("1.5E2", "150"),
        (".5", "0.5"),
        ("-0", "0"),
        ("0.000", "0"),
        ("+7", "7"),
        ("5.", "5"),
        ("1E38", "1" + "0" * 38),
        ("-1.10", "-1.1"),
        ("1e-3", "0.001"),
        ("9" * 38, "9" * 38),
        ("1" + "0" * 50, "1" + "0" * 50),
    ],
)
def test_number_is_normalized_to_canonical_form(written, kept):
    assert numbers.canonical_number(written) == kept


@pytest.mark.parametrize(
    "text", ["", "abc", "NaN", "Infinity", "-inf", "0x10", " 1", "1 ", "1_0", "٣", "--1", ".", "1e", "³"]
)
def test_non_numeric_string_is_rejected(text):
    with pytest.raises(ApiError, match="cannot be converted to a numeric value"):
        numbers.canonical_number(text)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("1" * 39, "more than 38 significant digits"),
        ("1.0000000000000000000000000000000000000001", "more than 38"),
        ("1E126", "Number overflow"),
        ("-9.9E200", "Number overflow"),
        ("1E-131", "Number underflow"),
        ("1E1000000000", "Number overflow"),
        ("1E-1000000000", "Number underflow"),
    ],
)
def test_a_number_out_of_range_is_refused(text, problem):
    with pytest.raises(ApiError, match=problem):
        numbers.canonical_number(text)


def test_largest_and_smallest_numbers_are_accepted():
    assert Decimal(numbers.canonical_number("9." + "9" * 37 + "E125")) == Decimal("9." + "9" * 37 + "E125")
    assert Decimal(numbers.canonical_number("1E-130")) == Decimal("1E-130")


@given(exact)
def test_equal_numbers_have_the_same_canonical_form(number):
    text = numbers.canonical_number(str(number))
    assert Decimal(text) == number
    assert numbers.canonical_number(f"{number:E}") == text == numbers.canonical_number(text)


def test_addition_is_exact_or_raises_overflow():
    assert numbers.add("0.1", "0.2") == "0.3"
    assert numbers.subtract("1", "1") == "0"
    with pytest.raises(ApiError, match="overflow"):
        numbers.add("1" + "0" * 40, "1")
    with pytest.raises(ApiError, match="overflow"):
        numbers.add(numbers.canonical_number("9.9E125"), numbers.canonical_number("9.9E125"))


@pytest.mark.parametrize(
    ("text", "size"),
    [("3.14159", 5), ("123456", 4), ("1" + "0" * 125, 2), ("1", 2), ("-1", 3), ("100", 2), ("0.01", 2)],
)
def test_number_size_counts_two_digits_per_byte(text, size):
    assert numbers.size(text) == size
