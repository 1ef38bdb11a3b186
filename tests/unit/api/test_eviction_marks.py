"""Which eviction marks a process sends. A database that lacks its mark evicts the wrong keys, or none."""

import pytest

from tenure._api import commands, eviction_marks
from tenure._api.eviction_marks import ENTRIES, ENTRIES_BY_DEFAULT, PROTECTED, RESULTS_BY_DEFAULT, WHOLE_DATABASE
from tenure._api.waits import run_blocking
from tenure.errors import StoreFull, Timeout


class Store:
    def __init__(self, *answers):
        self.requests, self._answers = [], list(answers)

    def send(self, request, timeout_s):
        self.requests.append((request, timeout_s))
        if isinstance(answer := self._answers.pop(0) if self._answers else b"+OK\r\n", Exception):
            raise answer
        return answer

    async def send_async(self, request, timeout_s):
        return self.send(request, timeout_s)


@pytest.fixture(params=["blocking", "asyncio"])
def mark(request):
    if request.param == "blocking":
        return eviction_marks.mark
    return lambda *arguments: run_blocking(eviction_marks.mark_async(*arguments))


@pytest.mark.parametrize(
    ("which", "arguments"),
    [
        (ENTRIES_BY_DEFAULT, b"DEFAULT ENTRIES"),
        (RESULTS_BY_DEFAULT, b"DEFAULT RESULTS"),
        (ENTRIES, b"YES ENTRIES"),
        (WHOLE_DATABASE, b"YES"),
        (PROTECTED, b"NO"),
    ],
)
def test_mark_is_sent_with_its_database_and_timeout(mark, which, arguments):
    mark(store := Store(), 3, which, 2.0)
    assert store.requests == [(commands.encode([b"TENURE.EVICTABLE", b"3", *arguments.split()]), 2.0)]


def test_each_mark_is_sent_once_for_each_store_and_database(mark):
    stores = Store(), Store()
    marks = [(1, ENTRIES), (2, ENTRIES), (1, RESULTS_BY_DEFAULT)]
    for store in stores * 2:
        for database, which in marks:
            mark(store, database, which, None)
    expected = [(commands.mark_evictable_request(database, *which), None) for database, which in marks]
    assert [store.requests for store in stores] == [expected] * 2


@pytest.mark.parametrize(("answer", "error"), [(Timeout("no leader"), Timeout), (b"-OOM full\r\n", StoreFull)])
def test_mark_that_was_not_stored_is_sent_again(mark, answer, error):
    store = Store(answer)
    with pytest.raises(error):
        mark(store, 1, ENTRIES, None)
    mark(store, 1, ENTRIES, None)
    assert len(store.requests) == 2
