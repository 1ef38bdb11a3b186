"""A busy client of `tenure.connect` sends its calls to the leader, unless that would be worse."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.proxy import Proxy
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.services.programs import run_program

import tenure
from tenure._process.background import background
from tenure._remote import route

CONFIG = replace(SHORT_PROMISES, reads="lease")


@pytest.fixture(autouse=True)
def frequent_searches(monkeypatch):
    monkeypatch.setattr(route, "CALLS_PER_LEADER_SEARCH", 5)
    monkeypatch.setattr(route, "LEADER_SEARCH_EVERY_S", 0.1)


@contextlib.contextmanager
def client_of_a_follower(config=CONFIG, listed=(2, 3, 1)):
    """Yield a cluster that member 1 leads, a proxy in front of each member, and a client that begins with member 2."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(3, config=config, redis=True))
        ports = {id: int(engine.redis_address.rpartition(":")[2]) for id, engine in cluster.engines.items()}
        proxies = {id: stack.enter_context(Proxy(port)) for id, port in ports.items()}
        addresses = [proxies[id].address for id in listed]
        yield cluster, proxies, stack.enter_context(tenure.connect(addresses, timeout=HANG_S))


def wait_until_asked(proxy, call):
    proxy.requests.recorded = bytearray()
    wait_until(lambda: (call("the key"), b"the key" in proxy.requests.recorded)[1])


def search(store):
    """Run one complete search, and return the member that it has chosen."""
    background().run(store._backend._route._update_leader, HANG_S)
    return store._backend._route.leader


@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_calls_follow_the_leader(face):
    with client_of_a_follower() as (cluster, proxies, store), asyncio.Runner() as runner:
        get = store.get if face == "blocking" else lambda key: runner.run(store.aio.get(key))
        for leader in (1, 3, 2):
            if leader != cluster.leader_id():
                cluster.leading_engine().transfer_leadership(leader)
            wait_until_asked(proxies[leader], get)


def test_client_stays_with_a_follower_that_reads_from_memory():
    with client_of_a_follower(replace(CONFIG, reads="everywhere")) as (_, proxies, store):
        proxies[2].replies.delay_s = 0.01
        assert search(store) is None


def test_client_stays_with_a_follower_if_its_path_to_the_leader_is_slow():
    with client_of_a_follower() as (_, proxies, store):
        proxies[1].replies.delay_s = 0.3
        assert search(store) is None


def test_client_stays_with_a_follower_whose_release_does_not_say_where_it_reads():
    with client_of_a_follower() as (_, proxies, store):
        proxies[2].replies.change = lambda data: data.replace(b"reads_everywhere", b"some_other_field")
        assert search(store) is None


def test_client_uses_only_the_addresses_that_it_was_given():
    with client_of_a_follower(listed=(2, 3)) as (_, _, store):
        assert search(store) is None


@pytest.mark.parametrize("fault", [Proxy.point, lambda proxy: proxy.replies.cut()], ids=["closed", "silent"])
def test_calls_return_to_the_follower_when_the_leader_is_lost_and_waiters_do_not_notice(fault):
    with client_of_a_follower() as (cluster, proxies, store), ThreadPoolExecutor() as pool:
        wait_until_asked(proxies[1], store.get)
        proxies[2].requests.recorded = queued = bytearray()

        def take():
            with store.lock("lock", ttl=HANG_S, timeout=HANG_S):
                pass

        with cluster.leader.lock("lock", ttl=HANG_S):
            waiter = pool.submit(take)
            wait_until(lambda: b"TENURE.QUEUE" in queued)
            fault(proxies[1])
            assert [store.increment("n") for _ in range(20)] == list(range(1, 21))
        waiter.result()
        assert queued.count(b"TENURE.QUEUE") == 1


def test_calls_on_an_open_connection_succeed_if_no_file_descriptor_is_left_for_a_search():
    program = """
        import contextlib, resource
        from tenure._remote.route import CALLS_PER_LEADER_SEARCH
        store.get("the connection is open")
        resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
        with contextlib.suppress(OSError):
            while True:
                os.dup(1)
        for _ in range(CALLS_PER_LEADER_SEARCH):
            store.get("key")
    """
    with LocalCluster(3, redis=True) as cluster:
        run_program([engine.redis_address for engine in cluster.engines.values()], program)
