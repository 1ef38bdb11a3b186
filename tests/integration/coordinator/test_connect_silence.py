"""`tenure.connect` keeps its timeouts, leaves a member that is silent, and stays with one that is merely slow."""

from __future__ import annotations

import asyncio
import math
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta

import pytest
from tests.harness.certificates import Authority
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.speed import took_less
from tests.harness.waiting import wait_until

import tenure
from tenure.engine._opening import free_addresses
from tenure.errors import CredentialsError, InvalidArgument, OutcomeUnknown, Timeout


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("member"), redis="127.0.0.1:0") as store:
        store["k"] = b"v"
        yield store


@pytest.fixture
def gateway(member):
    with RespProxy(port_of(member.engine.redis_address)) as made:
        yield made


@pytest.fixture(params=["blocking", "asyncio"])
def call(request):
    """Makes a call of a store by its name. All calls for asyncio share one loop."""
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


@pytest.mark.parametrize("is_greeted", [False, True])
def test_a_call_ends_with_its_timeout(gateway, call, is_greeted):
    with tenure.connect([gateway.address] * 3) as store:
        if is_greeted:
            call(store, "set", "other", b"")
        gateway.is_stopped = True
        began = time.monotonic()
        with pytest.raises(OutcomeUnknown if is_greeted else Timeout):
            call(store, "set", "other", b"", timeout=timedelta(seconds=0.2))
        assert time.monotonic() - began >= 0.2
        took_less(time.monotonic() - began, 0.4)


def test_a_resolver_that_hangs_does_not_hold_a_call(member, call, monkeypatch):
    port, is_over = member.engine.redis_address.rpartition(":")[2], threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: is_over.wait(20) and [(socket.AF_INET, 0, 0, "", target)])
    target = ("127.0.0.1", int(port))
    with tenure.connect(f"member-{time.monotonic_ns()}.invalid:{port}") as store:
        began = time.monotonic()
        with pytest.raises(Timeout, match="not resolved in time"):
            call(store, "get", "k", timeout=0.1)
        took_less(time.monotonic() - began, 0.3)
        is_over.set()
        assert call(store, "get", "k") == b"v"


@pytest.mark.parametrize("is_greeted", [False, True])
def test_one_member_gets_only_a_part_of_the_time(member, gateway, call, is_greeted):
    member.delete("n")
    with tenure.connect([gateway.address, member.engine.redis_address]) as store:
        if is_greeted:
            call(store, "set", "other", b"")
        gateway.is_stopped = True
        began = time.monotonic()
        assert call(store, "increment", "n", timeout=math.inf if is_greeted else 1.5) == 1
        took_less(time.monotonic() - began, 2 if is_greeted else 1.2)


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("count", [1, 2])
def test_a_member_that_is_merely_slow_still_serves(gateway, call, count):
    with tenure.connect([gateway.address] * count) as store:
        call(store, "set", "other", b"")
        gateway.replies.delay_s = 1.3
        call(store, "set", "other", b"")
    assert gateway.commands.count(b"TENURE.CALL") == 2


def test_a_large_value_that_arrives_slowly_is_no_silence(member, gateway, call):
    member["large"] = value = bytes(range(256)) * 4000
    gateway.replies.delay_s = 0.05
    with tenure.connect([gateway.address, "127.0.0.1:1"]) as store:
        assert call(store, "get", "large") == value
        gateway.replies.delay_s = 0
        call(store, "set", "large", value * 8, timeout=60)
    assert member.pop("large") == value * 8
    assert gateway.commands.count(b"GET") == 1


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("way", ["peer", "old member", "load balancer"])
def test_a_wait_without_a_limit_leaves_a_silent_member(member, gateway, way):
    others = [] if way == "load balancer" else [member.engine.redis_address]
    gateway.is_old = way == "old member"
    with ThreadPoolExecutor(1) as pool, tenure.connect([gateway.address, *others]) as store:
        with member.lock(way):
            held = pool.submit(hold_briefly, store.lock(way, ttl=60))
            wait_until(lambda: waiting(member))
            gateway.stopped.update(gateway.connections)
            gateway.is_stopped = bool(others)
            began = time.monotonic()
        took_less(held.result(20) - began, 2 if others else 2.5)


@pytest.mark.long
def test_a_waiter_keeps_its_connection_and_asks_nothing_while_its_member_serves(member, gateway):
    with ThreadPoolExecutor(1) as pool, tenure.connect([gateway.address, member.engine.redis_address]) as store:
        with member.lock("patient"):
            held = pool.submit(hold_briefly, store.lock("patient"))
            wait_until(lambda: waiting(member))
            time.sleep(7)
        held.result(20)
    assert gateway.commands.count(b"TENURE.QUEUE") == 1
    assert gateway.commands.count(b"DBSIZE") <= 1


MEMBER = """
import sys, tenure
with tenure.open(sys.argv[1], cluster="c", member_id=int(sys.argv[2]), members=eval(sys.argv[3]), redis=sys.argv[4]):
    sys.stdin.read()
"""


@pytest.mark.long
def test_a_standby_and_a_watcher_leave_a_stopped_process(tmp_path):
    addresses = free_addresses(range(1, 7))
    peers, fronts = {id: addresses[id] for id in (1, 2, 3)}, [addresses[id] for id in (4, 5, 6)]
    with ExitStack() as stack:
        members = []
        for id, front in zip(peers, fronts, strict=True):
            command = [sys.executable, "-c", MEMBER, tmp_path / str(id), str(id), repr(peers), front]
            members.append(stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE)))
            stack.callback(members[-1].kill)
        pool = stack.enter_context(ThreadPoolExecutor(2))
        active = stack.enter_context(tenure.connect(fronts[2], timeout=30))
        standby = stack.enter_context(tenure.connect([fronts[1], fronts[0], fronts[2]]))
        active["flag"] = b"old"
        with tenure.connect(fronts[1], timeout=30) as first:
            first.get("flag")
        change = pool.submit(next, standby.watch("flag"))
        with active.elected("role"):
            elected = pool.submit(hold_briefly, standby.elected("role"))
            time.sleep(1)
            members[1].send_signal(signal.SIGSTOP)  # a follower, since the founder leads
            began = time.monotonic()
            active["flag"] = b"new"
        assert change.result(20).value == b"new"
        elected.result(20)
        took_less(time.monotonic() - began, 2)


def test_connections_that_died_while_idle_cost_no_attempt(member, gateway, call):
    with tenure.connect(gateway.address) as store, ThreadPoolExecutor(20) as pool:
        gateway.replies.delay_s = 0.05
        assert set(pool.map(store.get, ["k"] * 20)) == {b"v"}
        gateway.replies.delay_s = 0
        call(store, "set", "other", b"")
        gateway.hang_up()
        time.sleep(0.05)
        gateway.is_stopped = True
        with pytest.raises(Timeout):  # no write has gone into a dead connection, so its outcome is known
            call(store, "set", "other", b"", timeout=0.1)
        gateway.is_stopped = False
        gateway.hang_up()
        call(store, "set", "other", b"")


def test_certificates(tmp_path, call, monkeypatch):
    trusted, other = Authority(tmp_path / "trusted"), Authority(tmp_path / "other")
    with ExitStack() as stack:
        addresses = []
        for authority in (other, trusted):
            shown = authority.issue()
            config = tenure.Config(certificate_file=shown.certificate, key_file=shown.key)
            store = stack.enter_context(tenure.open(authority.directory / "data", redis="127.0.0.1:0", config=config))
            store["k"] = authority.directory.name.encode() * 100_000
            addresses.append(store.engine.redis_address)
        monkeypatch.setenv("SSL_CERT_FILE", str(trusted.certificate))
        for tls in (True, str(trusted.certificate), tmp_path / trusted.certificate):
            with tenure.connect(addresses, tls=tls) as store:
                assert call(store, "get", "k") == b"trusted" * 100_000
                call(store, "set", "large", bytes(3_000_000))
        for wrong in ([addresses[0]] * 2, [addresses[0], "127.0.0.1:1"]):
            with (
                tenure.connect(wrong, tls=True, timeout=0.3) as store,
                pytest.raises(CredentialsError, match="trusted"),
            ):
                call(store, "get", "k")
    with pytest.raises(CredentialsError, match=r"missing\.crt"):
        tenure.connect(addresses, tls=tmp_path / "missing.crt")
    with pytest.raises(InvalidArgument, match="tls"):
        tenure.connect(addresses, tls=1.5)
