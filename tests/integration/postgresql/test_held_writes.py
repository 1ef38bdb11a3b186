"""A write that waits for a turn is posted, so that it does not starve, but only when it needs to be."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.turns import KEY, held_turns, stalled_turn, take_turn
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import statements

from tenure._api import commits, reads
from tenure._api.turns import LONGEST_S
from tenure._api.views import WriteBuffer

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql.drafts import HELD_WRITE_TOPIC


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as made:
        yield made


def has_held_post(site):
    return bool(site.sql("SELECT 1 FROM @.posts WHERE topic = %s", HELD_WRITE_TOPIC))


def start_held_write(pool, store):
    """Increment `KEY` in a thread. Returns its future once the write has polled for the turn's end, or has ended."""
    store.get(KEY)  # a copy that lacks the turn would lose its append, and post the write for that reason
    written, before = pool.submit(store.increment, KEY, timeout=HANG_S), statements(store)
    wait_until(lambda: written.done() or statements(store) > before + 5)
    return written


def is_posted_after_another_row(site, holder, written):
    holder.increment("noise")
    wait_until(lambda: written.done() or has_held_post(site))
    return not written.done()


def test_write_that_waits_for_its_first_turn_is_not_posted_and_polls_at_intervals(site, pool):
    def waits_quietly():
        with stalled_turn(holder) as is_young:
            written = start_held_write(pool, writer)
            before, began = statements(writer), time.monotonic()
            wait_until(lambda: written.done() or statements(writer) > before + 20)
            is_quiet = time.monotonic() - began > 0.02 and not has_held_post(site) and is_young()
        written.result()
        return is_quiet

    holder, writer = site.open(), site.open()
    wait_until(waits_quietly)


def test_write_is_not_posted_because_of_the_row_that_grants_the_turn(site, pool, monkeypatch):
    """The writer's own draft grants a posted request for a turn, and holds the write."""

    def waits_quietly():
        network.fault = lambda query: "lose" if site.count("posts") else None
        site.sql("DELETE FROM @.posts")
        writer.increment("noise")  # the holder's copy is now stale, so its request loses, and is posted
        taken = takers.submit(take_turn, holder, LONGEST_S)
        wait_until(lambda: taken.done() or site.count("posts"))
        site.sql("UPDATE @.posts SET until_ms = @.clock_ms() + 1400, arrived_ms = 0")  # too old to be overlooked
        began, written = time.monotonic(), start_held_write(pool, writer)
        is_quiet = not written.done() and not has_held_post(site) and time.monotonic() < began + LONGEST_S / 2
        network.fault = lambda query: None
        release(holder, taken.result())
        written.result()
        return is_quiet

    network = site.network()
    holder, writer = site.open(network), site.open()
    site.prolong_posts(monkeypatch)
    with ThreadPoolExecutor(1) as takers, contextlib.ExitStack() as stack:
        stack.callback(setattr, network, "fault", lambda query: None)  # or a failure would leave the taker waiting
        holder.get(KEY)
        wait_until(waits_quietly)


def release(store, turn):
    turn.end()
    wait_until(lambda: not held_turns(store))


def commit(store, turn):
    buffer = WriteBuffer(reads.newest_state(store._backend, None))
    buffer.delete(b"noise")
    commits.commit(store._backend, buffer, (), None, turn)


@pytest.mark.parametrize("end", [release, commit])
def test_posted_write_is_executed_by_the_instance_that_ends_the_turn(site, pool, monkeypatch, end):
    def is_executed_by_holder():
        before, began, turn = holder.get(KEY), time.monotonic(), take_turn(holder, LONGEST_S)
        written = start_held_write(pool, writer)
        is_posted = is_posted_after_another_row(site, holder, written)
        network.fault = lambda query: "lose"
        is_in_time = time.monotonic() < began + LONGEST_S / 2
        end(holder, turn)
        is_executed = holder.get(KEY) != before
        network.fault = lambda query: None
        assert written.result() == int(before or 0) + 1
        return is_posted and is_in_time and is_executed

    network = site.network()
    holder, writer = site.open(), site.open(network)
    site.prolong_posts(monkeypatch)
    wait_until(is_executed_by_holder)


def test_write_that_outlasts_a_turn_deletes_its_own_post(site, pool, monkeypatch):
    def is_posted_and_deleted():
        site.sql("DELETE FROM @.posts")
        take_turn(holder, 0.5)
        written = start_held_write(pool, writer)
        is_posted = is_posted_after_another_row(site, holder, written)
        written.result()
        return is_posted and not has_held_post(site)

    holder, writer = site.open(), site.open()
    site.prolong_posts(monkeypatch)
    wait_until(is_posted_and_deleted)
