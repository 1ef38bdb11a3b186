"""The checks of the bank over groups accept correct histories, and reject each kind of wrong one."""

import pytest
from tests.soak.groups import bank
from tests.soak.groups.checker import OPENING, Outcome, Transaction, violations

FIRST = {"a": OPENING, "b": OPENING}


def writer(id, began, ended, reads, writes="ab", outcome=Outcome.COMMITTED):
    times = () if outcome is Outcome.UNKNOWN else (ended,)
    return Transaction(id, began, began, reads, list(writes), outcome, *times)


def reader(began, ended, **reads):
    return Transaction(f"reader at {began}", began, ended, reads)


TRANSFER = writer("t", 10, 20, FIRST)
UNANSWERED = writer("t", 10, 20, FIRST, outcome=Outcome.UNKNOWN)
RIGHT = {
    "a reader during a transfer sees either state": [TRANSFER, reader(11, 30, **FIRST), reader(5, 12, a="t", b="t")],
    "an unknown outcome takes effect late": [UNANSWERED, reader(30, 31, **FIRST), reader(40, 41, a="t")],
    "an unknown outcome has no effect": [UNANSWERED, writer("u", 30, 40, FIRST), reader(50, 51, a="u", b="u")],
    "a failed attempt read the former state": [TRANSFER, writer("u", 11, 30, FIRST, outcome=Outcome.FAILED)],
}
WRONG = {
    "half a transfer is seen": [TRANSFER, reader(11, 12, a="t", b=OPENING)],
    "a failed attempt saw half a transfer": [TRANSFER, writer("u", 11, 30, FIRST | {"a": "t"}, outcome=Outcome.FAILED)],
    "an acknowledged transfer is not seen": [TRANSFER, reader(21, 22, b=OPENING)],
    "one half is seen, and later not the other": [UNANSWERED, reader(11, 12, a="t"), reader(13, 14, b=OPENING)],
    "a transfer is seen before it began": [TRANSFER, reader(1, 2, a="t")],
    "a failed transfer is seen": [writer("t", 10, 20, FIRST, outcome=Outcome.FAILED), reader(30, 31, a="t")],
    "an update is lost": [TRANSFER, writer("u", 11, 21, FIRST)],
    "half of an unknown outcome is lost": [UNANSWERED, reader(21, 22, a="t"), writer("u", 5, 40, FIRST, "b")],
    "write skew": [writer("t", 10, 20, FIRST, "a"), writer("u", 10, 20, FIRST, "b")],
    "a value that nobody wrote": [reader(1, 2, a="nobody")],
}


@pytest.mark.parametrize("name", RIGHT)
def test_checker_accepts_a_strictly_serializable_history(name):
    assert list(violations(RIGHT[name])) == []


@pytest.mark.parametrize("name", WRONG)
def test_checker_rejects_a_history_that_is_not_strictly_serializable(name):
    assert list(violations(WRONG[name]))


def test_audit_finds_a_wrong_total_and_a_missing_receipt():
    items, account = bank.opening_items(), bank.ACCOUNTS[0]
    assert bank.audit(items, has_receipts=True) is None
    assert "total is 1199" in bank.audit(items | {account: bank.value_of(99, OPENING)}, has_receipts=True)
    assert "receipts are missing" in bank.audit(items | {account: bank.value_of(100, "t")}, has_receipts=True)
