"""A large write travels as a head and a body. The member must see one request, whatever happens between the parts."""

import asyncio
import contextlib
import random
import select
import ssl
import subprocess
import sys
from dataclasses import replace

import pytest
from tests.harness.certificates import Authority
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure._api import sessions
from tenure._api.retries import mark_as_retry
from tenure._remote.connection import Connection
from tenure._remote.protocol import END_OF_BODY
from tenure._remote.stream import Socket
from tenure.errors import InvalidArgument, TooLarge

LARGE = random.Random(1).randbytes(1_500_000)
WRITES = {
    "blocking": lambda store, name, *arguments: getattr(store, name)(*arguments),
    "asyncio": lambda store, name, *arguments: asyncio.run(getattr(store.aio, name)(*arguments)),
}
each_api = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)


@pytest.fixture(scope="module", params=["plain", "tls"])
def store(request, tmp_path_factory):
    folder, config, tls = tmp_path_factory.mktemp("member"), STABLE, None
    if request.param == "tls":
        shown = (authority := Authority(folder / "authority")).issue()
        config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
        tls = ssl.create_default_context(cafile=authority.certificate)
    with (
        tenure.open(folder / "data", redis="127.0.0.1:0", config=config) as member,
        tenure.connect(member.engine.redis_address, tls=tls, timeout=HANG_S) as client,
    ):
        yield client


@pytest.fixture
def relayed(tmp_path):
    with (
        tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member,
        RespProxy(port_of(member.engine.redis_address)) as relay,
        tenure.connect(relay.address, timeout=HANG_S) as client,
    ):
        yield client, relay


@each_api
@pytest.mark.parametrize("size", [70_000, sessions.MIN_BODY_BYTES - 99, sessions.MIN_BODY_BYTES, len(LARGE)])
def test_value_arrives_unchanged(store, write, size):
    write(store, "set", "k", LARGE[:size])
    assert store["k"] == LARGE[:size]


@pytest.mark.parametrize("min_body_bytes", [1000, sessions.MIN_BODY_BYTES])
def test_concurrent_writes_of_all_sizes_do_not_mix(store, monkeypatch, min_body_bytes):
    monkeypatch.setattr(sessions, "MIN_BODY_BYTES", min_body_bytes)
    values = {f"k{number}": LARGE[number : (99, 70_000, 100_000, None)[number % 4]] for number in range(12)}

    async def write_all():
        await asyncio.gather(*(store.aio.set(key, value) for key, value in values.items()))

    asyncio.run(write_all())
    assert store.get_many(values) == list(values.values())


@each_api
def test_oversized_write_is_refused_and_not_left_in_doubt(store, write):
    with pytest.raises((InvalidArgument, TooLarge), match=r"large|limit"):
        write(store, "set", "k", bytes(2 * STABLE.max_unit_bytes))


def test_refusal_is_read_although_the_body_meets_a_closed_connection(store, monkeypatch):
    def break_at_the_body(sock, data, flags):
        if len(data) < 10_000:
            return super(Socket, sock).send(data, flags)
        select.select([sock], [], [], HANG_S)  # until the refusal has arrived
        raise BrokenPipeError

    monkeypatch.setattr(Socket, "send", break_at_the_body, raising=False)
    with pytest.raises((InvalidArgument, TooLarge), match=r"large|limit"):
        asyncio.run(store.aio.set("k", bytes(2 * STABLE.max_unit_bytes)))


@each_api
def test_retry_is_the_flagged_original_and_takes_effect_once(relayed, write):
    client, relay = relayed
    relay.keep_next(2)
    relay.copies = lambda: True
    assert write(client, "append", "k", LARGE) == len(LARGE)
    (_, original), (_, retry) = relay.kept.get_nowait(), relay.kept.get_nowait()
    assert original.endswith(LARGE)
    assert retry == mark_as_retry(original)
    assert client["k"] == LARGE


@each_api
def test_retry_sends_a_bytearray_as_it_was_when_the_call_began(relayed, write):
    (client, relay), value = relayed, bytearray(LARGE)
    relay.keep_next()
    relay.copies = value.clear  # runs after the first attempt, and drops it
    write(client, "set", "k", value)
    assert (client["k"], value) == (LARGE, b"")


def test_interrupted_write_is_not_completed_by_the_next_command(store, monkeypatch):
    send = Connection._send

    def interrupt_at_the_end(connection, data):
        if data == END_OF_BODY:
            raise KeyboardInterrupt
        return send(connection, data)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr(Connection, "_send", interrupt_at_the_end)
        store.set("interrupted", LARGE)
    assert store.get("interrupted") is None


def test_write_that_is_cancelled_halfway_does_not_damage_the_next(store, monkeypatch):
    async def cancel_and_write():
        sent = []

        def send_little(sock, data, flags):
            sent.append(super(Socket, sock).send(data[:10_000], flags))
            if sum(sent) > 50_000:
                cancelled.cancel()
            return sent[-1]

        monkeypatch.setattr(Socket, "send", send_little, raising=False)
        cancelled = asyncio.create_task(store.aio.set("cancelled", LARGE))
        with contextlib.suppress(asyncio.CancelledError):
            await cancelled
        assert cancelled.cancelled()
        await store.aio.set("next", LARGE[1:])

    asyncio.run(cancel_and_write())
    assert store.get_many(["cancelled", "next"]) == [LARGE, LARGE[1:]]


UNDER_GEVENT = f"""
from gevent import monkey
monkey.patch_all()
import ssl, sys, tenure

with tenure.connect(sys.argv[1], tls=ssl.create_default_context(cafile=sys.argv[2]), timeout={HANG_S}) as store:
    store["k"] = value = bytes(range(256)) * 6000
    assert store["k"] == value
"""


def test_value_arrives_over_tls_under_gevent(tmp_path):
    shown = (authority := Authority(tmp_path / "authority")).issue()
    config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=config) as member:
        command = [sys.executable, "-c", UNDER_GEVENT, member.engine.redis_address, authority.certificate]
        done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert (done.returncode, done.stderr) == (0, "")
