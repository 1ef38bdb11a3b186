"""A conflict names its key, and `run` reports a transaction that keeps conflicting."""

import asyncio
import copy
import math
from functools import partial

import pytest
from tests.harness.product_timeouts import short_turns  # noqa: F401 - a fixture
from tests.harness.waiting import HANG_S
from tests.integration.store.ways import CONNECTED, LOCAL, WAYS

from tenure._api.checked_state import MAX_FULL_READ_SET
from tenure.errors import Conflict, Timeout

pytestmark = pytest.mark.usefixtures("short_turns")

RUNS = {
    "blocking": lambda store, function, **options: store.run(function, **options),
    "awaited": lambda store, function, **options: asyncio.run(store.aio.run(function, **options)),
}


@pytest.fixture(scope="module", params=[*LOCAL, *CONNECTED])
def store(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("store")) as opened:
        yield opened


@pytest.fixture(params=RUNS)
def run(request, store):
    return partial(RUNS[request.param], store)


def sell(store, conflicts, transaction):
    """Conflict once for each item of `conflicts`, by writing through the store."""
    transaction.get("stock")
    if next(conflicts, None) is not None:
        store.increment("stock", -1)
    transaction["sold"] = b"1"


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if "conflicts in a row" in record.getMessage()]


@pytest.mark.parametrize(
    ("conflicts", "timeout", "expected"), [(99, None, 0), (201, None, 1), (100, math.inf, 1), (100, 10 * HANG_S, 0)]
)
def test_unlimited_run_warns_once_after_100_conflicts(store, run, caplog, conflicts, timeout, expected):
    run(partial(sell, store, iter(range(conflicts))), timeout=timeout)
    assert len(warnings(caplog)) == expected
    assert all(message.startswith("the transaction sell has had 100 conflicts") for message in warnings(caplog))


@pytest.mark.parametrize(
    ("conflicts", "ending"),
    [
        (0, ""),
        (1, "; 1 earlier attempt conflicted with other writes"),
        (3, "; 3 earlier attempts conflicted with other writes"),
    ],
)
def test_timeout_of_an_attempt_mentions_earlier_conflicts(store, run, conflicts, ending):
    attempts = iter(range(conflicts))

    def time_out_after_conflicts(transaction):
        if next(attempts, None) is None:
            raise Timeout("no answer")
        sell(store, iter([1]), transaction)

    with pytest.raises(Timeout) as raised:
        run(time_out_after_conflicts)
    assert str(raised.value) == "no answer" + ending


def test_retries_of_an_adapter_do_not_warn(tmp_path, caplog):
    with WAYS["member"].open(tmp_path) as store:
        conflicts = iter(range(101))

        def write(buffer):
            buffer.get(b"stock")
            if next(conflicts, None) is not None:
                store.increment("stock", -1)
            buffer.put(b"sold", b"1")

        asyncio.run(store.transactions.write(write, 0))
        assert (store["stock"], store["sold"], warnings(caplog)) == (b"-101", b"1", [])


@pytest.mark.parametrize("others", [0, 2 * MAX_FULL_READ_SET], ids=["few reads", "many reads"])
@pytest.mark.parametrize(("changed", "key"), [("shop/b", b"shop/b"), ("shop/list/new", b"shop/list/")])
def test_conflict_names_the_changed_key_or_range_whether_a_read_or_the_commit_finds_it(store, others, changed, key):
    store.delete(changed)
    with pytest.raises(Conflict) as caught, store.transaction() as transaction:  # noqa: PT012
        transaction.get_many(["shop/a", "shop/b", *(f"shop/other/{number}" for number in range(others))])
        list(transaction.keys("shop/list/"))
        store[changed] = b"theirs"
        transaction["shop/c"] = transaction.get("shop/c", b"")
    assert caught.value.key == copy.copy(caught.value).key == key
