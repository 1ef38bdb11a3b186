"""A watch reports every change from its creation, or raises."""

import asyncio
import contextlib
from unittest import mock

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.watch_starts import delayed_start
from tests.integration.store.ways import WAYS

from tenure._api import watch_starts
from tenure._api.watching import watch
from tenure._process.background import background
from tenure.errors import Compacted, Timeout

LARGE = bytes(100_000)


@pytest.fixture(scope="module", params=["member", "attached", "attached without mapping", "connection", "postgresql"])
def store(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("store") / "data") as opened:
        yield opened


def test_asyncio_watch_starts_when_it_is_created(store):
    async def main():
        await store.aio.set("created/before", b"")
        watches = [store.aio.watch("created/") for _ in range(50)]
        store["created/blocking"] = b""
        await store.aio.set("created/awaited", b"")
        for changes in watches:
            async with changes:
                assert [(await changes.next(HANG_S)).key for _ in range(2)] == [b"created/blocking", b"created/awaited"]

    asyncio.run(main())


def test_calls_wait_for_the_start_of_a_watch_but_keep_their_timeouts(store):
    async def main():
        with delayed_start() as may_ask, contextlib.closing(store.aio.watch("waiting/")) as changes:
            with pytest.raises(Timeout, match="was not sent"):
                store.set("waiting/blocking", b"", timeout=0.01)
            with pytest.raises(Timeout, match="was not sent"):
                await store.aio.set("waiting/awaited", b"", timeout=0.01)
            with pytest.raises(Timeout, match="still open"):
                await changes.next(0.01)
            write = asyncio.create_task(store.aio.set("waiting/last", b""))
            await asyncio.sleep(0)
            may_ask.set()
            await write
            assert (await changes.next(HANG_S)).key == b"waiting/last"

    asyncio.run(main())
    wait_until(lambda: not watch_starts.pending_starts)


@pytest.mark.parametrize("first_use", ["__aenter__", "next"])
def test_watch_that_could_not_start_does_not_start_later(store, first_use):
    async def main():
        outage = mock.AsyncMock(side_effect=Timeout("no leader"))
        with mock.patch.multiple(watch, find_version=outage, version_without_waiting=lambda *_: None):
            changes = store.aio.watch("failed/")
        await store.aio.set("failed/missed", b"")
        with pytest.raises(Timeout, match="no leader"):
            await getattr(changes, first_use)()
        with pytest.raises(Compacted, match="could not start"):
            await changes.next(HANG_S)

    asyncio.run(main())


def test_call_without_a_timeout_waits_for_a_start_only_as_long_as_the_default(store):
    default = mock.patch.object(type(store._backend), "default_timeout_s", 0.01)
    with delayed_start(), contextlib.closing(store.aio.watch("default/")), default:
        with pytest.raises(Timeout, match="was not sent"):
            store.set("default/blocking", b"")
        with pytest.raises(Timeout, match="was not sent"):
            asyncio.run(store.aio.set("default/awaited", b""))


@pytest.mark.parametrize("store", ["connection"], indirect=True)
@pytest.mark.parametrize("lacking", ["threads", "descriptors"])
@pytest.mark.parametrize("is_async", [False, True])
def test_watch_fails_instead_of_other_calls_if_the_background_thread_cannot_run(store, lacking, is_async):
    stuck = mock.Mock(wraps=background(), lacks_descriptors=lacking == "descriptors", start=mock.Mock())
    if lacking == "threads":
        stuck.wait_for.side_effect = stuck.wait_for_async.side_effect = RuntimeError("can't start new thread")
    with mock.patch.object(watch_starts, "background", return_value=stuck):
        changes = store.aio.watch("stuck/")
        asyncio.run(store.aio.set("stuck/missed", b"")) if is_async else store.set("stuck/missed", b"")
    background().run(*stuck.start.call_args.args)  # the request is sent too late
    with pytest.raises(Compacted, match="no free thread or file descriptor"):
        asyncio.run(changes.next(HANG_S))


# Without a mapping, a process asks for changes now and then, so the member does not know what it watches.
@pytest.mark.parametrize("store", ["member", "attached", "connection", "postgresql"], indirect=True)
def test_large_value_is_kept_for_a_running_watch(store):
    with store.watch("large/") as changes:
        for _ in range(2):  # the second change arrives through the reader that the member knows about
            wait_until(lambda: changes._subscription.watchers, "the watch is live")
            store["large/log"] = LARGE
            version = changes.next(HANG_S).version
        store.append("large/log", b"a")
        store.expire("large/log", ex=1000)
        store.delete("large/log")
        with store.watch("large/", after=version) as late:
            for one in (changes, late):
                assert [one.next(HANG_S).value for _ in range(3)] == [LARGE + b"a", LARGE + b"a", None]


def test_watch_raises_for_a_large_value_that_was_overwritten_while_nobody_watched(store):
    with store.transaction() as transaction:
        transaction["unwatched/log"] = LARGE
    store.append("unwatched/log", b"a")
    store.append("unwatched/log", b"b")
    store["unwatched/log"] = b"replaced"
    with store.watch("unwatched/", after=transaction.made) as changes, pytest.raises(Compacted):
        changes.next(HANG_S)


def test_watch_reports_each_append_to_a_value_that_is_too_large_to_keep(store):
    with store.transaction() as transaction:
        transaction["growing/log"] = bytes(3 << 20)
    for _ in range(5):
        store.append("growing/log", b"x")
    with store.watch("growing/", after=transaction.made) as changes:
        assert [changes.next(HANG_S).value[3 << 20 :] for _ in range(5)] == [b"x" * count for count in range(1, 6)]
