"""S19: a delayed duplicate of a retried `tenure.connect` request cannot change the outcome the caller saw."""

import functools
import time

import pytest
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure.errors import Conflict, InvalidArgument, Timeout


@pytest.fixture
def member(tmp_path):
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as store:
        yield store


@pytest.fixture
def relay(member):
    with RespProxy(port_of(member.engine.redis_address)) as made:
        yield made


@pytest.fixture
def client(relay):
    with tenure.connect(relay.address, timeout=HANG_S) as connected:
        yield connected


def put(store, value):
    if value is None:
        store.delete("k")
    else:
        store["k"] = value


def increment_in_vain(client):
    with pytest.raises(InvalidArgument, match="not a number"):
        client.increment("k")


@pytest.mark.parametrize(
    ("before", "call", "after"),
    [
        pytest.param(None, lambda client: client.delete("k"), b"new", id="nothing to delete"),
        pytest.param(b"old", lambda client: client.set_if_absent("k", b"late"), None, id="key exists"),
        pytest.param(b"old", lambda client: client.compare_and_set("k", b"new", b"late"), b"new", id="other value"),
        pytest.param(b"text", increment_in_vain, b"1", id="error"),
    ],
)
def test_late_duplicate_of_a_no_op_write_has_no_effect(member, relay, client, before, call, after):
    put(member, before)
    relay.keep_next(2)
    assert not call(client)
    put(member, after)
    for _ in range(2):
        relay.deliver(relay.kept.get_nowait())
        assert member.get("k") == after


def test_late_duplicate_of_a_conflicting_transaction_does_not_commit(member, relay, client):
    def conflict_and_keep():
        member["k"] = b"for a moment"
        return relay.kept.empty()

    def commit():
        with client.transaction() as transaction:
            assert "k" not in transaction
            transaction["result"] = b"late"

    relay.keeps = conflict_and_keep
    with pytest.raises(Conflict):
        commit()
    del member["k"]
    relay.deliver(relay.kept.get_nowait())
    assert "result" not in member


def test_no_op_write_records_nothing_unless_it_is_retried(member, client):
    with member.lock("job", ttl=1000):
        before = member.state_hash
        assert client.delete("k") == 0
        with pytest.raises(Timeout), client.lock("job", timeout=0):
            pass
        assert member.state_hash == before


def test_late_duplicate_of_a_denied_lock_request_does_not_acquire(member, relay, client):
    with member.lock("job", ttl=1000):
        relay.keep_next()
        with pytest.raises(Timeout), client.lock("job", ttl=1000, timeout=0):
            pass
    relay.deliver(relay.kept.get_nowait())
    with member.lock("job", timeout=0):
        pass


def test_late_duplicate_does_not_reacquire_a_released_lock(member, relay, client):
    relay.keep_next()
    with client.lock("job", ttl=1000):
        pass
    relay.deliver(relay.kept.get_nowait())
    with member.lock("job", timeout=0):
        pass


def test_lock_lost_right_after_a_retry_is_reacquired_with_a_new_token(member, relay, client):
    """The retry succeeds so late that the lock needs renewal, and by then another client has held it."""
    ttl, between = 0.5, []

    def decisions():
        yield True
        time.sleep(ttl)
        yield False
        with member.lock("job") as other:  # this waits until the client's lock has expired
            between.append(other.token)

    relay.keeps = functools.partial(next, decisions(), False)
    with client.lock("job", ttl=ttl) as lock:
        assert lock.token > between[0]
