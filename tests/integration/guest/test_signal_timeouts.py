"""A signal handler's `TimeoutError` propagates, even where tenure ignores other `OSError`s."""

import asyncio
import contextlib
import signal
import sys

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, collect_garbage

import tenure


@contextlib.contextmanager
def ended_by_alarm(caller, system_call):
    """Send a signal when this system call returns to `caller`, and expect the handler's exception."""

    def give_up(*_):
        raise TimeoutError("the alarm")

    def profile(frame, event, function):
        if event == "c_return" and (frame.f_code.co_qualname, function.__name__) == (caller, system_call):
            signal.raise_signal(signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, give_up)
    try:
        sys.setprofile(profile)
        with pytest.raises(TimeoutError, match=r"^the alarm$"):
            yield
    finally:
        sys.setprofile(None)
        signal.signal(signal.SIGUSR1, before)


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, redis=True) as running:
        yield running


@pytest.fixture
def client(cluster):
    with tenure.connect(",".join(one.redis_address for one in cluster.engines.values()), timeout=HANG_S) as store:
        yield store


def test_alarm_propagates_while_a_client_connects(client):
    with ended_by_alarm("file_identity", "fstat"):
        client.increment("connects")
    assert client.increment("connects") == 1


def test_alarm_propagates_while_a_lock_waiter_probes_its_member(cluster, client):
    with cluster.leader.lock("job", ttl=1000):
        with ended_by_alarm("Background._wake", "send"), client.lock("job", timeout=HANG_S):
            pass
        assert client.increment("waits") == 1


def test_alarm_propagates_while_a_client_closes(client):
    client.get("key")
    with ended_by_alarm("Connection.close", "shutdown"):
        client.close()


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the new sockets close when the exception is freed
@pytest.mark.parametrize("awaits", [False, True])
def test_alarm_propagates_while_a_shared_store_opens_a_channel(tmp_path, awaits):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store:
        with ended_by_alarm("file_identity", "fstat"):
            asyncio.run(store.aio.increment("n")) if awaits else store.increment("n")
        assert store.increment("n") == 1
    collect_garbage()
