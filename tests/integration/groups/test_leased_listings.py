"""Under leases, a listing over groups in one process pins each group, and then checks that its version is unchanged."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from tests.integration.groups.layouts import GROUPS, before, fresh_keys, in_one_process, key_in
from tests.integration.groups.steps import dying

from tenure._api import commands, tracing
from tenure._api.watch_starts import pending_starts
from tenure._wire.two_phase_commit import DECIDE
from tenure.errors import OutcomeUnknown, Timeout

FENCES = ("fence", "fence_async")


async def listed(pairs):
    return [pair async for pair in pairs]


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    with in_one_process(tmp_path_factory.mktemp("groups")) as both:
        yield both


@pytest.fixture(params=["blocking", "asyncio"])
def items(request, stores):
    if request.param == "blocking":
        return lambda prefix, **options: list(stores[0].items(prefix, **options))
    return lambda prefix, **options: asyncio.run(listed(stores[0].aio.items(prefix, **options)))


def test_listing_never_shows_a_later_write_without_an_earlier_one(stores, items):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    for earlier in keys[:-1]:
        other.set_many(dict.fromkeys(keys, b"old"))

        def write(earlier=earlier):
            other[earlier] = other[keys[-1]] = b"new"

        with before(store, 2, ["view"], write):
            assert [value for _, value in items(prefix)].count(b"new") == 2


@pytest.mark.parametrize("is_decided_meanwhile", [False, True])
def test_listing_never_shows_half_of_an_unfinished_commit(stores, items, is_decided_meanwhile):
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    other[first] = other[last] = b"old"

    def decide_and_stop():
        with dying(other, DECIDE), contextlib.suppress(OutcomeUnknown):
            other.set_many({first: b"new", last: b"new"})

    def in_thread():  # `dying` runs an event loop
        with ThreadPoolExecutor(1) as pool:
            pool.submit(decide_and_stop).result()

    with before(store, 2 if is_decided_meanwhile else 0, ["view"], in_thread):
        assert [value for _, value in items(prefix)] == [b"new", b"new"]


@pytest.mark.parametrize(("group", "leased_views"), [(0, 0), (0, 1), (2, 0)])
def test_group_without_a_lease_is_fenced_in_either_pass(stores, items, group, leased_views):
    backend, (prefix, *_) = stores[0]._groups.backends[group], fresh_keys()
    view, leases = backend.view, iter([True] * leased_views)
    with (
        mock.patch.object(backend, "view", lambda leased=False: None if leased and not next(leases, False) else view()),
        before(stores[0], group, FENCES, list) as fences,
    ):
        assert items(prefix) == []
    assert fences


def test_listing_waits_for_a_watch_that_is_starting(stores, items):
    prefix, *_ = fresh_keys()
    with (
        mock.patch.object(tracing, "wait_for_starts", side_effect=Timeout("still starting")),
        mock.patch.object(tracing, "call_after_starts", side_effect=Timeout("still starting")),
        contextlib.ExitStack() as stack,
    ):
        pending_starts.add(start := mock.Mock())
        stack.callback(pending_starts.discard, start)
        with pytest.raises(Timeout, match="still starting"):
            items(prefix)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("counts", [(1, 0, 2), (32, 1, 0), (2, 70, 33)])
def test_short_and_long_shares_are_merged_in_order(stores, items, counts, reverse):
    prefix, *_ = fresh_keys()
    keys = [key_in(group, f"{prefix}{number}/").encode() for group in range(GROUPS) for number in range(counts[group])]
    stores[1].set_many({key: key for key in keys})
    for limit in (None, 0, 1, 32, 33, 80):
        assert (
            items(prefix, reverse=reverse, limit=limit) == [(key, key) for key in sorted(keys, reverse=reverse)][:limit]
        )


def test_key_that_is_also_stored_in_another_group_has_its_owners_value(stores, items):
    (_, other), (prefix, _, _, last) = stores, fresh_keys()
    other[last] = b"own"
    other._groups.backends[0].send(commands.set(last, b"stray", None, None), None)
    assert items(prefix) == [(last.encode(), b"own")]


def test_listing_of_a_tag_needs_only_its_group(stores, items):
    store, tag = stores[0], f"{{{fresh_keys()[2]}}}"
    store[tag + "apple"] = b"2"
    with contextlib.ExitStack() as stack:
        for group in (0, 2):  # it has no lease, and never answers
            backend = store._groups.backends[group]
            view = backend.view()
            stack.enter_context(
                mock.patch.object(backend, "view", lambda leased=False, view=view: None if leased else view)
            )
            for name in FENCES:
                stack.enter_context(mock.patch.object(backend, name, side_effect=Timeout("no leader")))
        assert items(tag) == [(f"{tag}apple".encode(), b"2")]
        with pytest.raises(Timeout):
            items(tag[1:])
