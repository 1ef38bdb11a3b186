"""`tenure.open`: what a newcomer writes first."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
import uuid

import pytest
from tests.harness.ports import free_addresses

import tenure
from tenure import admin
from tenure.engine import NativeEngine
from tenure.errors import AddressUnavailable, Closed, ForeignCluster, InvalidArgument, StorageError, Timeout, TooLarge
from tenure.testing import Cluster


@pytest.fixture
def store(tmp_path):
    with tenure.open(tmp_path / "data") as opened:
        yield opened


def test_one_import_and_three_lines_suffice(tmp_path):
    program = 'import tenure\nwith tenure.open("data") as store:\n    store["greeting"] = b"hello"\n'
    again = 'import tenure\nwith tenure.open("data") as store:\n    print(store["greeting"].decode())\n'
    for script, output in ((program, ""), (again, "hello\n")):
        result = subprocess.run(
            [sys.executable, "-W", "error", "-c", script],
            cwd=tmp_path, capture_output=True, text=True, check=False, timeout=50,
        )  # fmt: skip
        assert (result.returncode, result.stdout, result.stderr) == (0, output, "")


def test_a_value_that_is_too_large_is_told_how_large_one_may_be(store):
    store.set("large", bytes(31 << 20), timeout=60)  # an instrumented build needs more than the default
    with pytest.raises(TooLarge) as caught:
        store["larger"] = bytes(33 << 20)
    assert caught.value.limit_bytes == 32 << 20
    assert str(32 << 20) in str(caught.value)


def test_a_store_reads_like_a_dictionary(store):
    store["colour"] = b"green"
    assert store["colour"] == store[b"colour"] == b"green"
    assert "colour" in store
    assert "size" not in store
    del store["colour"]
    with pytest.raises(KeyError, match="colour"):
        store["colour"]
    with pytest.raises(KeyError, match="colour"):
        del store["colour"]
    assert store  # though it is empty
    with pytest.raises(TypeError, match="not iterable"):
        list(store)


def test_text_names_the_key_that_redis_clients_mean_by_it(store):
    store.set("größe", b"1")
    assert store.get("größe".encode()) == b"1"
    assert store.get_many(["größe", b"x"]) == [b"1", None]
    store.set_many({"a": b"1", "b": b"2"})
    assert store.increment("a") == 2
    assert store.append("b", b"3") == 2
    assert store.compare_and_set("b", b"23", b"4")
    assert store.set_if_absent("c", b"5", ex=30)
    assert store.expire("b", ex=60)
    assert store.persist("b")
    assert store.ttl("c") <= 30
    assert store.delete("a", b"b", "c") == 3
    with pytest.raises(InvalidArgument, match="UTF-8"):
        store.get("\ud800")


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (lambda store: store.set("a", "text"), r"text\.encode\(\)"),
        (lambda store: store.set("a", 5), r"str\(number\)\.encode\(\)"),
        (lambda store: store.set_many({"a": "text"}), r"text\.encode\(\)"),
        (lambda store: store.compare_and_set("a", "text", b"new"), r"text\.encode\(\)"),
        (lambda store: store.append("a", "text"), r"text\.encode\(\)"),
        (lambda store: store.get(5), "key: a key is bytes or text, not int"),
        (lambda store: store.get_many("abc"), r"\['abc'\]"),
        (lambda store: asyncio.run(store.aio.get(None)), "not NoneType"),
        (lambda store: asyncio.run(store.aio.set("a", "text")), r"text\.encode\(\)"),
    ],
)
def test_what_is_neither_key_nor_value_is_told_what_to_be(store, call, advice):
    with pytest.raises(InvalidArgument, match=advice):
        call(store)
    assert len(store) == 0


def test_the_directories_above_are_made(tmp_path):
    with tenure.open(tmp_path / "var" / "lib" / "data") as store:
        store["a"] = b"1"
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="file"):
        tenure.open(tmp_path / "file" / "below" / "data")


def test_a_buffer_is_a_value(store):
    store["a"] = bytearray(b"1")
    store["b"] = memoryview(b"xy")[1:]
    assert (store["a"], store["b"]) == (b"1", b"y")


def test_a_store_in_asyncio(tmp_path):
    async def use():
        async with tenure.open(tmp_path / "data") as store:
            await store.aio.set("a", b"1")
            assert await store.aio.get("a") == b"1"
        return store

    with pytest.raises(Closed):
        asyncio.run(use()).get("a")


def test_members_of_a_larger_group_need_the_name_of_their_cluster(tmp_path):
    with pytest.raises(InvalidArgument, match='cluster="shop"'):
        tenure.open(tmp_path / "data", members={1: "127.0.0.1:7101", 2: "127.0.0.1:7102"})


def test_an_address_that_is_taken_is_told_and_not_tried_again(tmp_path, store):
    with pytest.raises(AddressUnavailable):
        tenure.open(tmp_path / "other", cluster="shop", members={1: f"127.0.0.1:{store.engine.port}"})


def test_only_the_native_store_makes_a_store(tmp_path):
    class Machine:
        def apply(self, batch):
            return [None for _ in batch]

    members = free_addresses([1])
    with (
        NativeEngine(Machine(), directory=tmp_path, cluster_id="shop", member_id=1, members=members) as engine,
        pytest.raises(InvalidArgument, match="KeyValueMachine"),
    ):
        tenure.Store(engine)


def test_the_package_is_a_command():
    result = subprocess.run(
        [sys.executable, "-m", "tenure", "--version"], capture_output=True, text=True, check=False, timeout=50
    )
    assert result.stdout.startswith("tenure, version")


def test_the_package_shows_what_it_has():
    assert set(tenure.__all__) <= set(dir(tenure))
    with pytest.raises(AttributeError, match="opne"):
        tenure.opne  # noqa: B018


@pytest.mark.parametrize("delta", [1.5, "3", None])
def test_a_number_grows_by_whole_numbers(store, delta):
    with pytest.raises(InvalidArgument, match="not a whole number"):
        store.increment("n", delta)
    assert store.get("n") is None


HOLDER = """
import sys, time, tenure
with tenure.connect(sys.argv[1]) as store, store.lock("nightly", ttl=0.6) as lock:
    held = lock.lost.is_set()
    begin = before = time.monotonic()  # before the word that lets the stop come
    print("held", held, flush=True)
    while (now := time.monotonic()) < min(before + 0.5, begin + 20):  # one look, so that no pause falls between two
        before = now
        time.sleep(0.001)
    print(lock.lost.is_set(), flush=True)
"""


def test_a_paused_holder_learns_at_its_first_check_that_it_may_have_lost_the_lock():
    with Cluster(1, redis=True) as cluster:
        address = cluster.engines[cluster.wait_for_leader()].redis_address
        with subprocess.Popen([sys.executable, "-c", HOLDER, address], stdout=subprocess.PIPE, text=True) as holder:
            try:
                assert holder.stdout.readline() == "held False\n"
                holder.send_signal(signal.SIGSTOP)
                time.sleep(1.0)
                holder.send_signal(signal.SIGCONT)
                assert holder.stdout.readline() == "True\n"
            finally:
                holder.kill()


AS_SOMEBODY_ELSE = """
import ctypes, os, struct, sys
if os.geteuid() == 0:  # without the right to write everywhere
    libc = ctypes.CDLL(None, use_errno=True)
    head, sets = ctypes.create_string_buffer(struct.pack("Ii", 0x20080522, 0)), ctypes.create_string_buffer(24)
    assert libc.capget(head, sets) == 0
    words = list(struct.unpack("6I", sets.raw[:24]))
    words[0] &= ~0b110
    assert libc.capset(head, ctypes.create_string_buffer(struct.pack("6I", *words))) == 0
import tenure
from tenure import admin
tenure.open(sys.argv[1])
"""


def test_a_directory_of_another_user_is_reported_as_a_permission_error(tmp_path):
    """Like a container's volume with the wrong owner. The error must not claim that another process has it."""
    mine = tmp_path / "volume"
    mine.mkdir(mode=0o555)
    if os.geteuid() == 0:
        os.chown(mine, 12345, 12345)
    done = subprocess.run(
        [sys.executable, "-c", AS_SOMEBODY_ELSE, str(mine)], capture_output=True, text=True, check=False, timeout=50
    )
    said = done.stderr.splitlines()[-1]
    assert "StorageError" in said
    assert "Permission denied" in said
    assert f"belongs to user {mine.stat().st_uid}, and this process runs as {os.geteuid()}" in said


def test_a_call_that_finds_no_leader_names_the_missing_member(tmp_path, caplog):
    addresses = free_addresses((1, 2))
    with tenure.open(tmp_path / "1", cluster="shop", members=addresses) as alone:
        for call in (lambda: alone.set("k", b"", timeout=3), lambda: alone.engine.linearizable_read(timeout=1)):
            with pytest.raises(Timeout, match="waiting for member 2 to found the group"):
                call()
        with tenure.open(tmp_path / "2", cluster="shop", member_id=2, members=addresses) as other:
            other.set("k", b"", timeout=20)
            end = time.monotonic() + 20
            while not any("over: waiting for member 2" in record.message for record in caplog.records):
                assert time.monotonic() < end, "nobody was told that the waiting is over"
                time.sleep(0.01)
    levels = {record.levelname for record in caplog.records if "waiting for member 2" in record.message}
    assert levels == {"WARNING"}, "who hears that it waits hears that it is over"


def test_a_member_with_another_name_is_told_the_names(tmp_path):
    with tenure.open(tmp_path / "data"):
        pass
    with pytest.raises(ForeignCluster, match='belongs to cluster "tenure", not to "shop"'):
        tenure.open(tmp_path / "data", cluster="shop", members=free_addresses([1]))


def test_an_embedded_member_has_an_admin_endpoint(tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0") as store, admin.serve(store) as endpoint:
        store["k"] = b""
        told = admin.ask_status(f"127.0.0.1:{endpoint.port}")
    assert (told["state"], told["keys"], told["redis_address"]) == ("leader", 1, store.engine.redis_address)


def test_settings_in_a_dictionary_are_refused_by_name(tmp_path):
    with pytest.raises(InvalidArgument, match=r"config: expected a tenure\.Config, not dict"):
        tenure.open(tmp_path / "data", config={"fsync": "always"})
    assert not (tmp_path / "data").exists()


def test_a_cluster_whose_name_is_unknown_is_opened_by_the_uuid_in_the_message(tmp_path):
    identity = uuid.uuid4()
    with tenure.open(tmp_path / "data", cluster=identity) as store:
        store["k"] = b"v"
    with pytest.raises(ForeignCluster, match=f"belongs to cluster {identity}.*its name or by this UUID"):
        tenure.open(tmp_path / "data")
    with tenure.open(tmp_path / "data", cluster=str(identity)) as store:
        assert store["k"] == b"v"
