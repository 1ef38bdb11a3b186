"""A write that is resent to the next holder of a shared copy takes effect once, even in a new epoch."""

import signal
import threading
from pathlib import Path

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.retried_writes import search, signal_holder

from tenure._api.codec_python import encode_transaction
from tenure._postgresql.requests import read_before, within_epoch

WITHDRAW = """
calls = []
def withdraw(transaction):
    calls.append(transaction.increment("balance", -10))
store.run(withdraw)
calls
"""


@pytest.mark.long
@pytest.mark.parametrize("was_applied", [True, False])
def test_commit_that_is_resent_after_a_restart_conflicts_only_if_it_was_not_applied(own_site, was_applied):
    def lose_commit_or_reply(query):
        if b"exchange_1" not in query:
            return None
        is_sent.set()
        return "deaf" if was_applied else "lose"

    observer, network, is_sent = own_site.open(), own_site.network(), threading.Event()
    observer["balance"] = b"100"
    worker = own_site.worker(network, arguments="shared=True, keeper=True")
    folder = Path(worker.do("str(store._backend._link.directory.path)"))
    try:
        worker.do("store['balance'] = b'100'")
        network.fault = lose_commit_or_reply
        worker.order(WITHDRAW)
        assert is_sent.wait(HANG_S)
        wait_until(lambda: observer["balance"] == (b"90" if was_applied else b"100"))
        own_site.server.crash()
        signal_holder(folder, signal.SIGKILL)
        network.fault = lambda query: None
        own_site.server.start()
        assert worker.answer() == ([90] if was_applied else [90, 90])
        assert observer["balance"] == b"90"
    finally:
        worker.kill()
        signal_holder(folder, signal.SIGTERM)


def test_replaced_commit_does_not_look_outdated_to_the_author_that_finds_its_post():
    replaced = within_epoch(commit := encode_transaction(0, 5, {b"key": True}, [], {b"key": None}), 6)
    assert replaced != commit == within_epoch(commit, 5)
    assert not read_before(replaced, 1, 1 << 63)


def test_no_write_takes_effect_twice_under_lost_replies_restarts_and_killed_holders():
    violations, seen = search(seed=1, rounds=6)
    assert violations == []
    assert all(seen[event] for event in ("done", "deaf", "crash", "kill"))
