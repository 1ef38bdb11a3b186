"""`tenure.connect` honours timeouts and fails over from an unresponsive member, but not from a slow one."""

import asyncio
import math
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.speed import took_less
from tests.harness.store_calls import fails_with
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._remote.member import DEAD_AFTER_S
from tenure.errors import CredentialsError, InvalidArgument, OutcomeUnknown, Timeout


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("member"), redis="127.0.0.1:0", config=STABLE) as store:
        store["k"] = b"v"
        yield store


@pytest.fixture
def gateway(member):
    with RespProxy(port_of(member.engine.redis_address)) as made:
        yield made


@pytest.fixture(params=["blocking", "asyncio"])
def call(request):
    """Call a store method by name. All asyncio calls share one loop."""
    with asyncio.Runner() as runner:

        def make(store, name, *arguments, **options):
            if request.param == "blocking":
                return getattr(store, name)(*arguments, **options)
            return runner.run(getattr(store.aio, name)(*arguments, **options))

        yield make


def waiting(member):
    return member.engine._core.gauges()["waiting"]


def hold_briefly(lock):
    with lock:
        return time.monotonic()


@pytest.mark.speed
@pytest.mark.parametrize("is_greeted", [False, True])
def test_call_to_an_unresponsive_member_times_out_on_time(gateway, call, is_greeted):
    def ends():
        gateway.is_stopped = False
        with tenure.connect([gateway.address] * 3, timeout=3600) as store:
            if is_greeted:
                call(store, "set", "other", b"")
            gateway.is_stopped = True
            gateway.commands.clear()
            began = time.monotonic()
            with pytest.raises((OutcomeUnknown, Timeout) if is_greeted else Timeout) as caught:
                call(store, "set", "other", b"", timeout=timedelta(seconds=0.2))
            if is_greeted and caught.type is Timeout:  # a stall can cause a timeout before anything is sent
                assert b"TENURE.CALL" not in gateway.commands
                return None
            return time.monotonic() - began

    took_s = wait_until(ends)
    assert took_s >= 0.2
    took_less(took_s, 0.4)


@pytest.mark.speed
def test_timeout_applies_to_a_hanging_dns_lookup(member, call, monkeypatch):
    target, is_over = ("127.0.0.1", port_of(member.engine.redis_address)), threading.Event()

    def resolve(*_):
        is_over.wait(4 * HANG_S)
        return [(socket.AF_INET, 0, 0, "", target)]

    def names_the_resolver():
        began = time.monotonic()
        with pytest.raises(Timeout) as caught:
            call(store, "get", "k", timeout=0.1)
        took_less(time.monotonic() - began, 0.3)
        return "not resolved in time" in str(caught.value)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    with tenure.connect(f"member-{time.monotonic_ns()}.invalid:{target[1]}", timeout=HANG_S) as store:
        wait_until(names_the_resolver)
        is_over.set()
        assert call(store, "get", "k") == b"v"


@pytest.mark.speed
@pytest.mark.parametrize("is_greeted", [False, True])
def test_call_fails_over_from_an_unresponsive_member_within_its_timeout(member, gateway, call, is_greeted):
    def reaches_the_other():
        gateway.is_stopped, key = False, f"n/{time.monotonic_ns()}"
        with tenure.connect([gateway.address, member.engine.redis_address], timeout=HANG_S) as store:
            if is_greeted:
                call(store, "set", "other", b"")
            gateway.is_stopped = True
            began = time.monotonic()
            assert call(store, "increment", key, timeout=math.inf if is_greeted else 1.5) == 1
            return time.monotonic() - began

    # Retry if a slow machine causes a timeout.
    took_s = wait_until(reaches_the_other, ignoring=() if is_greeted else (Timeout, OutcomeUnknown))
    took_less(took_s, 2 if is_greeted else 1.2)


@pytest.mark.parametrize("count", [1, 2])
def test_write_to_a_slow_member_is_not_resent(gateway, call, count):
    def sends_each_write_once():
        """Check for duplicate sends. Retried, because a stall can trigger failover."""
        gateway.replies.hurry()
        gateway.commands.clear()
        with tenure.connect([gateway.address] * count, timeout=HANG_S) as store:
            call(store, "set", "other", b"")
            gateway.replies.delay_s = 1.3
            call(store, "set", "other", b"")
        return gateway.commands.count(b"TENURE.CALL") == 2

    wait_until(sends_each_write_once)


def test_slow_transfer_of_a_large_value_does_not_trigger_failover(member, gateway, call):
    member["large"] = value = bytes(range(256)) * 4000
    gateway.replies.delay_s = 0.05
    with tenure.connect([gateway.address, f"127.0.0.1:{free_port()}"], timeout=HANG_S) as store:
        assert call(store, "get", "large") == value
        gateway.replies.delay_s = 0
        call(store, "set", "large", value * 8)
    assert member.pop("large") == value * 8
    assert gateway.commands.count(b"GET") == 1


@pytest.mark.speed
@pytest.mark.parametrize("way", ["peer", "load balancer"])
def test_lock_wait_without_a_timeout_fails_over_from_an_unresponsive_member(member, gateway, way):
    others = [] if way == "load balancer" else [member.engine.redis_address]
    with ThreadPoolExecutor(1) as pool, tenure.connect([gateway.address, *others], timeout=HANG_S) as store:
        with member.lock(way):
            held = pool.submit(hold_briefly, store.lock(way, ttl=3600))
            wait_until(lambda: waiting(member))
            gateway.stopped.update(gateway.connections)
            gateway.is_stopped = bool(others)
            began = time.monotonic()
        took_less(held.result(HANG_S) - began, 2 if others else 2.5)


def test_lock_waiter_does_not_requeue_or_poll_while_its_member_is_healthy(member, gateway):
    def waits_quietly():
        """Check for extra requests. Retried, because a stall triggers probes."""
        gateway.commands.clear()
        with ThreadPoolExecutor(1) as pool, tenure.connect(addresses, timeout=HANG_S) as store:
            with member.lock("patient", ttl=3600):
                held = pool.submit(hold_briefly, store.lock("patient"))
                wait_until(lambda: waiting(member))
                time.sleep(DEAD_AFTER_S + 1)
            held.result(HANG_S)
        return gateway.commands.count(b"TENURE.QUEUE") == 1 and gateway.commands.count(b"DBSIZE") <= 1

    addresses = [gateway.address, member.engine.redis_address]
    wait_until(waits_quietly)


MEMBER = f"""
import sys, tenure
group = dict(cluster={CLUSTER_ID!r}, members=eval(sys.argv[2]), config=tenure.Config(**{settings_of(STABLE)}))
with tenure.open(sys.argv[1], member_id=2, redis="127.0.0.1:0", **group) as store:
    store.get("flag")
    print(store.engine.redis_address, flush=True)
    sys.stdin.read()
"""


@pytest.mark.speed
def test_standby_and_watcher_fail_over_from_a_frozen_process():
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(2))
        cluster = stack.enter_context(LocalCluster(3, redis=True))
        cluster.stop(2)  # restarted below in a separate process
        command = [sys.executable, "-c", MEMBER, cluster.directory / "2", cluster.addresses]
        process = stack.enter_context(Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        fronts = [process.read_line().strip(), *(cluster.engines[id].redis_address for id in (1, 3))]
        active = stack.enter_context(tenure.connect(fronts[2], timeout=HANG_S))
        standby = stack.enter_context(tenure.connect(fronts, timeout=HANG_S))
        active["flag"] = b"old"
        change = pool.submit(next, standby.watch("flag"))
        with active.elected("role", ttl=3600):
            elected = pool.submit(hold_briefly, standby.elected("role", ttl=3600))
            wait_until(lambda: waiting(cluster.leader))
            process.freeze()
            began = time.monotonic()
            active["flag"] = b"new"
        assert change.result(HANG_S).value == b"new"
        elected.result(HANG_S)
        took_less(time.monotonic() - began, 2)


def test_dead_idle_connections_are_detected_before_a_write_is_sent(member, gateway, call):
    with tenure.connect(gateway.address, timeout=HANG_S) as store, ThreadPoolExecutor(20) as pool:
        gateway.replies.delay_s = 0.05
        assert set(pool.map(store.get, ["k"] * 20)) == {b"v"}
        gateway.replies.delay_s = 0
        call(store, "set", "other", b"")
        gateway.hang_up()
        time.sleep(0.05)  # a connection that was just used is not checked
        gateway.is_stopped = True
        with pytest.raises(Timeout):  # not OutcomeUnknown: nothing was sent on a dead connection
            call(store, "set", "other", b"", timeout=0.1)
        gateway.is_stopped = False
        gateway.hang_up()
        call(store, "set", "other", b"")


def test_tls_option_accepts_only_members_with_trusted_certificates(tmp_path, call, monkeypatch):
    trusted, other = Authority(tmp_path / "trusted"), Authority(tmp_path / "other")
    with ExitStack() as stack:
        addresses = []
        for authority in (other, trusted):
            shown = authority.issue()
            config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
            store = stack.enter_context(tenure.open(authority.directory / "data", redis="127.0.0.1:0", config=config))
            store["k"] = authority.directory.name.encode() * 100_000
            addresses.append(store.engine.redis_address)
        monkeypatch.setenv("SSL_CERT_FILE", str(trusted.certificate))
        for tls in (True, str(trusted.certificate), tmp_path / trusted.certificate):
            with tenure.connect(addresses, tls=tls, timeout=HANG_S) as store:
                assert call(store, "get", "k") == b"trusted" * 100_000
                call(store, "set", "large", bytes(3_000_000))
        for wrong in ([addresses[0]] * 2, [addresses[0], f"127.0.0.1:{free_port()}"]):
            with tenure.connect(wrong, tls=True, timeout=0.3) as store:
                fails_with(CredentialsError, partial(call, store, "get", "k"), match="trusted", unless_late=Timeout)
    with pytest.raises(CredentialsError, match=r"missing\.crt"):
        tenure.connect(addresses, tls=tmp_path / "missing.crt", timeout=HANG_S)
    with pytest.raises(InvalidArgument, match="tls"):
        tenure.connect(addresses, tls=1.5, timeout=HANG_S)
