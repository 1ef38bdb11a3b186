"""On a follower, a pipelined read never returns an older state than an earlier read that the leader has answered."""

import contextlib
import select

import pytest
from tests.harness.lagging import Lag
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Wire
from tests.integration.engine.situations import fail

from tenure._store.views.compiled import Answer

from .cluster import cluster

LEADER, FOLLOWER, THIRD = 1, 2, 3
ENTRIES = [[b"stream", [[b"1-1", [b"field", b"value"]]]]]


@pytest.fixture
def lags(network):
    return {id: Lag(network, LEADER, id) for id in (FOLLOWER, THIRD)}


@pytest.fixture
def group(tmp_path, network, lags, io_threads):
    with cluster(tmp_path, 3, NO_ELECTIONS, network=network, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture
def connect(group):
    with contextlib.ExitStack() as stack:
        yield lambda id: stack.enter_context(Wire(group.members[id].port)).confirmed()


@contextlib.contextmanager
def answered_by_the_leader(group, lags, connect, commands):
    """Pipeline `commands`, which begin with a blocking XREAD. In the block, the follower has only the answer to it."""
    follower, reader = group.members[FOLLOWER], connect(FOLLOWER)
    before = follower.counts()
    reader.pipeline(commands)
    wait_until(lambda: follower.counts()["forwarded"] > before["forwarded"])
    with lags[FOLLOWER].without_entries():
        connect(LEADER).call("XADD", "stream", "1-1", "field", "value")
        lags[FOLLOWER].wait_for_answer()
        yield reader


def test_read_after_a_blocking_read_sees_the_entry_that_ended_the_wait(group, lags, connect):
    with answered_by_the_leader(group, lags, connect, "XREAD BLOCK 0 STREAMS stream 0; XLEN stream") as reader:
        pass
    assert [reader.reply(), reader.reply()] == [ENTRIES, 1]


def test_blocking_read_without_later_reads_does_not_wait_for_the_followers_log(group, lags, connect):
    with answered_by_the_leader(group, lags, connect, "XREAD BLOCK 0 STREAMS stream 0") as reader:
        assert reader.reply() == ENTRIES


@pytest.mark.parametrize(
    "stop", [lambda member: fail(member.engine), lambda member: member.close()], ids=["fail", "close"]
)
def test_read_fails_if_the_follower_stops_before_it_has_the_state_that_the_leader_read(group, lags, connect, stop):
    with answered_by_the_leader(group, lags, connect, "XREAD BLOCK 0 STREAMS stream 0; XLEN stream") as reader:
        stop(group.members[FOLLOWER])
        with contextlib.suppress(EOFError, ConnectionResetError):
            assert isinstance(reader.reply(), Error)
    group.members[FOLLOWER].close()


def test_read_after_a_read_of_an_expired_key_is_not_older(group, lags, connect):
    leader, follower = group.members[LEADER], group.members[FOLLOWER]
    writer, reader, other = connect(LEADER), connect(FOLLOWER), connect(FOLLOWER)

    def last_index():
        return leader.core.gauges()["last_index"]

    with contextlib.ExitStack() as follower_lag, contextlib.ExitStack() as third_lag:

        def stop_commits_before_the_key_expires():
            follower_lag.close()
            third_lag.close()
            writer.run("SET counter 0; SET brief value PX 300")
            assert reader.call("GET", "counter") == b"0"
            follower_lag.enter_context(lags[FOLLOWER].without_entries())
            third_lag.enter_context(lags[THIRD].without_entries())
            return follower.machine.get(b"brief") and last_index() == follower.engine.applied_index

        wait_until(stop_commits_before_the_key_expires)
        wait_until(lambda: last_index() > follower.engine.applied_index, "the leader logs the expiry")
        wait_until(lambda: follower.machine.get(b"brief", False) is Answer.UNDECIDED)
        index, forwarded = last_index(), follower.counts()["forwarded"]
        writer.pipeline("INCR counter")
        wait_until(lambda: last_index() > index)
        reader.pipeline("MGET counter brief; GET counter")
        # A late heartbeat can set the follower's time back. The key is then alive again, and the read stays there.
        wait_until(lambda: follower.counts()["forwarded"] > forwarded or select.select([reader.socket], [], [], 0)[0])
        third_lag.close()
        other.call("INCR", "barrier")  # answers arrive in order
    (first, _), second = reader.reply(), reader.reply()
    assert int(first) <= int(second)
