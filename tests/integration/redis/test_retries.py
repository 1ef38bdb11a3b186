"""S19: when a follower retries a request after a reset, the original and the retry have a single outcome."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode
lazy from tests.harness.network import Network

from tenure._api.retries import mark_as_retry
from tenure._host.python.host_core import DELIVER
from tenure._redis.codec import encode as command
from tenure._store import deduplication, locks, transaction

from .cluster import ENDLESS_S, cluster
lazy from .cluster import Member

OWN_DATABASE = 16
REPEATABLE, NUMBERED = 1, 2  # arguments of DELIVER
DELETE, INCREMENT = (
    deduplication.header_for_client(7, 1, 1, request) + request
    for request in (command((b"DEL", b"k")), command((b"INCR", b"n")))
)


class Pair:
    """The leader and a follower, with a client at each."""

    def __init__(self, network: Network, leader: Member, follower: Member, direct: Wire, forwarded: Wire) -> None:
        self.network, self.leader, self.follower = network, leader, follower
        self.direct, self.forwarded = direct, forwarded
        self.requests, self.answers = (follower.id, leader.id), (leader.id, follower.id)

    def sent(self) -> int:
        return int(self.follower.core.gauges()["forwarded"])

    @contextlib.contextmanager
    def first_copy_lost(self, count: int = 1) -> Iterator[None]:
        """Drop the `count` requests forwarded in this block, so that only their retries reach the leader."""
        before = self.sent()
        self.network.cut(self.requests)
        yield
        wait_until(lambda: self.sent() >= before + count)
        self.network.drop(self.requests)
        self.network.heal()


@pytest.fixture
def pair(tmp_path: Path, network: Network) -> Iterator[Pair]:
    with cluster(tmp_path, 3, network=network) as made:
        leader, follower = made.leader(), made.follower()
        with Wire(leader.port) as direct, Wire(follower.port) as forwarded:
            assert forwarded.call("SET", "a", 1) == Status(b"OK")
            yield Pair(network, leader, follower, direct, forwarded)


def test_original_blpop_pops_nothing_after_its_retry_fails(pair: Pair) -> None:
    pair.forwarded.send(encode("BLPOP", "q", 0))
    wait_until(lambda: pair.leader.core.gauges()["waiting"] == 1)
    assert pair.direct.call("SET", "q", "no list") == Status(b"OK")
    pair.network.drop(pair.requests)
    assert pair.forwarded.reply().startswith(b"WRONGTYPE")
    assert pair.direct.run("DEL q; RPUSH q job; LRANGE q 0 -1") == [1, 1, [b"job"]]


def test_blocked_request_survives_a_reset_of_the_leaders_connection(pair: Pair) -> None:
    pair.forwarded.send(encode("BLPOP", "q", 0))
    wait_until(lambda: pair.leader.core.gauges()["waiting"] == 1)
    before = pair.sent()
    pair.network.drop(pair.answers)
    wait_until(lambda: pair.sent() > before, "the follower has repeated the request")
    assert pair.direct.call("RPUSH", "q", "job", "next") == 2
    assert pair.forwarded.reply() == [b"q", b"job"]
    assert pair.direct.call("LRANGE", "q", 0, -1) == [b"next"]


def test_write_is_applied_once_when_its_reply_is_lost(pair: Pair) -> None:
    pair.network.cut(pair.answers)
    pair.forwarded.send(encode("INCR", "n"))
    assert wait_until(lambda: pair.direct.call("GET", "n")) == b"1"
    pair.network.drop(pair.answers)
    pair.network.heal()
    assert (pair.forwarded.reply(), pair.direct.call("GET", "n")) == (1, b"1")


def test_retried_no_op_from_a_remote_client_is_deduplicated(pair: Pair) -> None:
    with pair.first_copy_lost():
        pair.forwarded.send(encode("TENURE.CALL", DELETE))
    assert pair.forwarded.reply() == b":0\r\n"
    assert pair.direct.call("SET", "k", "new") == Status(b"OK")
    assert pair.direct.call("TENURE.CALL", DELETE) == b":0\r\n"


def test_retried_no_op_from_an_attached_process_is_deduplicated(pair: Pair) -> None:
    with ThreadPoolExecutor(1) as pool, pair.first_copy_lost():
        deleted = pool.submit(pair.follower.core.call, DELIVER, DELETE, REPEATABLE, -1)
    assert deleted.result()[-1] == b":0\r\n"
    assert pair.direct.call("SET", "k", "new") == Status(b"OK")
    assert pair.direct.call("TENURE.CALL", DELETE) == b":0\r\n"


def test_transaction_conflict_is_stored_only_for_retries(pair: Pair) -> None:
    """The DynamoDB front end sends its writes this way."""
    request = transaction.encode(0, 0, {b"a": False}, [], {b"b": (b"1", 0)})
    sessions = pair.leader.machine.count(OWN_DATABASE)
    assert transaction.decode(pair.follower.core.call(DELIVER, request, NUMBERED, -1)[-1])[0] == transaction.CHANGED
    assert pair.leader.machine.count(OWN_DATABASE) == sessions
    with ThreadPoolExecutor(1) as pool:
        with pair.first_copy_lost():
            committed = pool.submit(pair.follower.core.call, DELIVER, request, NUMBERED, -1)
        assert transaction.decode(committed.result()[-1])[0] == transaction.CHANGED
    assert pair.leader.machine.count(OWN_DATABASE) == sessions + 1


@pytest.mark.usefixtures("soon_busy")
@pytest.mark.parametrize("words", [("INCR", "n"), ("TENURE.CALL", INCREMENT)], ids=["redis", "connect"])
def test_retry_of_an_applied_write_does_not_get_a_busy_error(pair: Pair, words: tuple[str, str | bytes]) -> None:
    pytest.importorskip("lupa")
    pair.network.cut(pair.answers)
    pair.forwarded.send(encode(*words))
    wait_until(lambda: pair.leader.machine.get(b"n") == b"1")
    with Wire(pair.leader.port) as script, Wire(pair.follower.port) as behind:
        script.send(encode("EVAL", "while true do end", 0))
        wait_until(lambda: isinstance(pair.direct.call("SET", "a", 2), Error))
        before = pair.sent()
        pair.network.drop(pair.requests, pair.answers)
        pair.network.heal()
        wait_until(lambda: pair.sent() > before)
        behind.call("SCRIPT", "KILL")  # reaches the leader after the retry
        assert isinstance(script.reply(), Error)
    told = pair.forwarded.reply()
    assert told in (1, b":1\r\n") or (words[0] == "TENURE.CALL" and told.startswith(b"UNKNOWN"))
    assert pair.direct.call("GET", "n") == b"1"


def test_retried_script_returns_its_result_after_an_internal_restart(pair: Pair) -> None:
    """The leader aborts and reruns a long script batched after a write. The abort must not become its reply."""
    pytest.importorskip("lupa")
    with pair.first_copy_lost(2):
        pair.forwarded.send(encode("INCR", "n") + encode("EVAL", "for i = 1, 3000000 do end return 7", 0))
    assert [pair.forwarded.reply(), pair.forwarded.reply()] == [1, 7]


def test_closing_duplicate_request_connection_does_not_release_the_lock(pair: Pair) -> None:
    """A lock granted to a closed connection is normally released, but this client has acquired it by retrying."""
    take = locks.encode(locks.ACQUIRE, b"job", 5, ENDLESS_S * 1000)
    assert locks.decode(pair.direct.call("TENURE.TAKE", mark_as_retry(take)))
    before, clients = pair.sent(), pair.follower.counts()["clients"]
    with Wire(pair.follower.port).confirmed() as late:
        pair.network.cut(pair.answers)
        late.send(encode("TENURE.TAKE", take))
        wait_until(lambda: pair.sent() > before)
        # If the duplicate arrived together with its cancellation, it would be neither granted nor released.
        pair.forwarded.send(encode("SET", "behind", 1))
        wait_until(lambda: pair.direct.call("GET", "behind"), "the leader has granted the copy")
    wait_until(lambda: pair.follower.counts()["clients"] == clients)
    pair.network.heal()
    assert pair.forwarded.reply() == Status(b"OK")
    wait_until(lambda: pair.sent() > before + 2, "the follower sends the release")
    assert not locks.decode(pair.forwarded.call("TENURE.TAKE", locks.encode(locks.ACQUIRE, b"job", 6, 1000)))
