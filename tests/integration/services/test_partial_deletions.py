"""A call that deletes in several writes raises `Timeout` only if it has deleted nothing."""

import itertools

import pytest

from tenure._api import databases
from tenure.errors import OutcomeUnknown, Timeout


@pytest.mark.parametrize("failing", ["write", "keys"], ids=["the next page", "the next listing"])
@pytest.mark.parametrize(("successes", "error"), [(0, Timeout), (2, OutcomeUnknown)])
def test_invalidate_all_reports_whether_it_has_deleted_entries(connect, monkeypatch, failing, successes, error):
    def fail_later(*arguments):
        if next(calls) >= successes:
            raise Timeout("the group has gone")
        return usual(*arguments)

    @connect().cached(ttl=600)
    def square(number):
        return number * number

    assert [square(number) for number in range(3)] == [0, 1, 4]
    calls, usual = itertools.count(), getattr(databases.Database, failing)
    with monkeypatch.context() as patch:
        patch.setattr(databases, "SCAN_PAGE_SIZE", b"1")
        patch.setattr(databases.Database, failing, fail_later)
        with pytest.raises(error, match="the group has gone"):
            square.invalidate_all()
    square.invalidate_all()
