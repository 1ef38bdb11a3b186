"""Tests the checksum that detects when a member's result differs from the caller's."""

import pickle
import struct
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenure.errors import Refused
from tenure.replicated._answers import AnswerTable
from tenure.replicated._checks import FIRST_NUMBER, has_answer_mismatch, next_number
from tenure.replicated._outcomes import CANCELLED_ANSWER, FORGOTTEN, encode_exception, encode_refusal
from tenure.replicated._pickling import dumps

REFUSED, RAISED = encode_refusal(Refused("no")), encode_exception(KeyError("no"))


def is_reported(callers, own):
    return has_answer_mismatch(next_number(FIRST_NUMBER, callers), FIRST_NUMBER, own)


@pytest.mark.parametrize("own", [None, True, 2, 300, -1, 1 << 70, 0.5, "hat", "\x93", b"\x93", "x" * 200])
@pytest.mark.parametrize("callers", [1, [1], "x" * 300])
def test_mismatch_in_a_small_scalar_result_is_reported(callers, own):
    assert is_reported(dumps(callers), dumps(own))
    assert not is_reported(dumps(own), dumps(own))


def test_mismatch_between_result_refusal_and_exception_is_always_reported():
    kinds = [dumps([0] * 1000), REFUSED, RAISED]
    assert [[is_reported(one, other) for other in kinds] for one in kinds] == [
        [one is not other for other in kinds] for one in kinds
    ]


@pytest.mark.parametrize(
    ("callers", "own"),
    [
        (dumps({0, 8}), dumps({8, 0})),
        (dumps(("hat", "hat")), dumps(("hat", "HAT".lower()))),
        (pickle.dumps(Decimal(1), 5), dumps(Decimal(1))),  # as written by release 3dd9f532
        (dumps(float("nan")), dumps(struct.unpack(">d", b"\xff\xf8" + bytes(6))[0])),
        (encode_exception(KeyError(object)), RAISED),
        (encode_refusal(Refused("at 0x7f00")), REFUSED),
        (dumps(1), FORGOTTEN),
        (FORGOTTEN, dumps(1)),
        (dumps(1), CANCELLED_ANSWER),
        (b"", dumps(1)),
    ],
)
def test_inconclusive_result_differences_are_not_reported(callers, own):
    assert callers != own
    assert not is_reported(callers, own)


def test_result_check_does_not_unpickle_classes():
    assert not is_reported(dumps(1), b"\x80\x05csys\nexit\n)R.")


def test_result_check_skips_non_consecutive_and_legacy_requests():
    after_a_gap = next_number(next_number(FIRST_NUMBER, b""), dumps(1))
    assert not has_answer_mismatch(after_a_gap, FIRST_NUMBER, dumps(2))
    assert not has_answer_mismatch((1 << 24) + 1, 5, dumps(2))


@given(st.lists(st.binary(max_size=300)))
def test_request_numbers_increase_and_fit_in_64_bits(answers):
    number = FIRST_NUMBER
    for answer in answers:
        assert number < (number := next_number(number, answer)) < 1 << 64


def test_command_name_is_reported_but_not_stored_in_snapshots():
    reports = []
    table = AnswerTable(lambda *report: reports.append(report))
    table.add(7, FIRST_NUMBER, 42, dumps(1), "take")
    assert pickle.loads(table.dump()) == (0, [(7, (FIRST_NUMBER, 42, dumps(1)))])
    for _ in range(2):
        assert table.find(7, next_number(FIRST_NUMBER, dumps(2)), 0) is None
        table.load(table.dump())
    assert reports == [(42, "take"), (42, None)]
