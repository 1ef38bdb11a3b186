"""Basic use of `tenure.open`, and its error messages."""

import asyncio
import os
import subprocess
import sys
import time
import uuid
from functools import partial

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure import admin
from tenure.engine import NativeEngine
from tenure.engine._membership.changes import GroupMembership
from tenure.errors import AddressUnavailable, Closed, ForeignCluster, InvalidArgument, StorageError, Timeout, TooLarge


@pytest.fixture
def store(tmp_path):
    with tenure.open(tmp_path / "data") as opened:
        yield opened


def test_minimal_program_persists_a_value_across_runs(tmp_path):
    program = 'import tenure\nwith tenure.open("data") as store:\n    store["greeting"] = b"hello"\n'
    again = 'import tenure\nwith tenure.open("data") as store:\n    print(store["greeting"].decode())\n'
    for script, output in ((program, ""), (again, "hello\n")):
        result = subprocess.run(
            [sys.executable, "-W", "error", "-c", script],
            cwd=tmp_path, capture_output=True, text=True, check=False, timeout=HANG_S,
        )  # fmt: skip
        complaints = [line for line in result.stderr.splitlines() if "the disk is not responding" not in line]
        assert (result.returncode, result.stdout, complaints) == (0, output, [])


def test_too_large_error_reports_the_limit(store):
    store.set("large", bytes(31 << 20), timeout=HANG_S)
    with pytest.raises(TooLarge) as caught:
        store["larger"] = bytes(33 << 20)
    assert caught.value.limit_bytes == 32 << 20
    assert str(32 << 20) in str(caught.value)


def test_store_supports_dict_style_access(store):
    store["colour"] = b"green"
    assert store["colour"] == store[b"colour"] == b"green"
    assert "colour" in store
    assert "size" not in store
    del store["colour"]
    with pytest.raises(KeyError, match="colour"):
        store["colour"]
    with pytest.raises(KeyError, match="colour"):
        del store["colour"]
    assert store  # truthy even when empty
    with pytest.raises(TypeError, match="not iterable"):
        list(store)


def test_str_keys_are_encoded_as_utf8(store):
    store.set("größe", b"1")
    assert store.get("größe".encode()) == b"1"
    assert store.get_many(["größe", b"x"]) == [b"1", None]
    store.set_many({"a": b"1", "b": b"2"})
    assert store.increment("a") == 2
    assert store.append("b", b"3") == 2
    assert store.compare_and_set("b", b"23", b"4")
    assert store.set_if_absent("c", b"5", ex=1000)
    assert store.expire("b", ex=1000)
    assert store.persist("b")
    assert store.ttl("c") <= 1000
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
        (lambda store: store.get(5), "key: expected bytes or str, not int"),
        (lambda store: store.get_many("abc"), r"\['abc'\]"),
        (lambda store: asyncio.run(store.aio.get(None)), "not NoneType"),
        (lambda store: asyncio.run(store.aio.set("a", "text")), r"text\.encode\(\)"),
    ],
)
def test_wrong_key_or_value_type_raises_with_a_hint(store, call, advice):
    with pytest.raises(InvalidArgument, match=advice):
        call(store)
    assert len(store) == 0


def test_open_creates_parent_directories(tmp_path):
    with tenure.open(tmp_path / "var" / "lib" / "data") as store:
        store["a"] = b"1"
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="file"):
        tenure.open(tmp_path / "file" / "below" / "data")


def test_bytearray_and_memoryview_are_accepted_as_values(store):
    store["a"] = bytearray(b"1")
    store["b"] = memoryview(b"xy")[1:]
    assert (store["a"], store["b"]) == (b"1", b"y")


def test_store_works_as_an_async_context_manager(tmp_path):
    async def use():
        async with tenure.open(tmp_path / "data") as store:
            await store.aio.set("a", b"1")
            assert await store.aio.get("a") == b"1"
        return store

    with pytest.raises(Closed):
        asyncio.run(use()).get("a")


def test_multi_member_group_requires_a_cluster_name(tmp_path):
    with pytest.raises(InvalidArgument, match='cluster="shop"'):
        tenure.open(tmp_path / "data", members={1: "127.0.0.1:7101", 2: "127.0.0.1:7102"})


def test_address_in_use_raises_address_unavailable(tmp_path, store):
    with pytest.raises(AddressUnavailable):
        tenure.open(tmp_path / "other", cluster="shop", members={1: f"127.0.0.1:{store.engine.port}"})


def test_store_requires_a_key_value_machine(tmp_path):
    class Machine:
        def apply(self, batch):
            return [None for _ in batch]

    members = free_addresses([1])
    with (
        NativeEngine(Machine(), directory=tmp_path, cluster_id="shop", member_id=1, members=members) as engine,
        pytest.raises(InvalidArgument, match="KeyValueMachine"),
    ):
        tenure.Store(engine)


def test_package_can_be_run_as_a_module():
    result = subprocess.run(
        [sys.executable, "-m", "tenure", "--version"], capture_output=True, text=True, check=False, timeout=HANG_S
    )
    assert result.stdout.startswith("tenure, version")


def test_dir_lists_public_names_and_unknown_attributes_raise():
    assert set(tenure.__all__) <= set(dir(tenure))
    with pytest.raises(AttributeError, match="opne"):
        tenure.opne  # noqa: B018


@pytest.mark.parametrize("delta", [1.5, "3", None])
def test_increment_rejects_a_non_integer_delta(store, delta):
    with pytest.raises(InvalidArgument, match="not a whole number"):
        store.increment("n", delta)
    assert store.get("n") is None


HOLDER = """
import sys, tenure
with tenure.connect(sys.argv[1]) as store, store.lock("nightly", ttl=1) as lock:
    print(lock.lost.is_set(), flush=True)
    input()
    print(lock.lost.is_set(), flush=True)
"""


def test_holder_paused_beyond_the_ttl_immediately_sees_its_lock_as_lost():
    def pause_a_holder():
        """Return the holder's output after the pause, or None if it lost the lock earlier."""
        with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
            if holder.read_line() != "False\n":
                return None
            holder.freeze()
            print(file=holder.stdin, flush=True)
            time.sleep(1.0)  # the TTL runs out
            holder.resume()
            return holder.read_line()

    with LocalCluster(1, redis=True) as cluster:
        command = [sys.executable, "-c", HOLDER, cluster.engines[1].redis_address]
        assert wait_until(pause_a_holder) == "True\n"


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


def test_directory_owned_by_another_user_gives_a_permission_error(tmp_path):
    """The error must not claim that another process has locked the directory."""
    mine = tmp_path / "volume"
    mine.mkdir(mode=0o555)
    if os.geteuid() == 0:
        os.chown(mine, 12345, 12345)
    done = subprocess.run(
        [sys.executable, "-c", AS_SOMEBODY_ELSE, str(mine)], capture_output=True, text=True, check=False, timeout=HANG_S
    )
    said = done.stderr.splitlines()[-1]
    assert "StorageError" in said
    assert "Permission denied" in said
    assert f"belongs to user {mine.stat().st_uid}, and this process runs as {os.geteuid()}" in said


def test_timeout_without_a_leader_names_the_missing_member(tmp_path, caplog):
    def names_it(call):
        with pytest.raises(Timeout) as caught:
            call(timeout=0.3)
        return "waiting for member 2 to found the group" in str(caught.value)

    addresses = free_addresses((1, 2))
    with tenure.open(tmp_path / "1", cluster="shop", members=addresses) as alone:
        wait_until(lambda: "waiting for member 2" in caplog.text)
        for call in (partial(alone.set, "k", b""), alone.engine.linearizable_read):
            wait_until(partial(names_it, call))
        with tenure.open(tmp_path / "2", cluster="shop", member_id=2, members=addresses) as other:
            other.set("k", b"", timeout=HANG_S)
            wait_until(lambda: "over: waiting for member 2" in caplog.text)
    ended = {record.message for record in caplog.records if getattr(record, "event", "") == "notice_over"}
    assert "member 1: over: waiting for member 2 to found the group" in ended
    levels = {record.levelname for record in caplog.records if "waiting for member 2" in record.message}
    assert levels == {"WARNING"}, "who hears that it waits hears that it is over"


def test_cluster_name_mismatch_error_gives_both_names(tmp_path):
    with tenure.open(tmp_path / "data"):
        pass
    with pytest.raises(ForeignCluster, match='member 1 of cluster "tenure", not to member 1 of cluster "shop"'):
        tenure.open(tmp_path / "data", cluster="shop", members=free_addresses([1]))


@pytest.mark.parametrize(("owner", "name"), [(1, "shop"), (3, "shop"), (1, "bank")])
def test_error_for_another_members_directory_names_both_members(tmp_path, owner, name):
    members = free_addresses([1, 2, 3])
    tenure.open(tmp_path, cluster=name, member_id=owner, members=members).close()
    with pytest.raises(ForeignCluster) as caught:
        tenure.open(tmp_path, cluster="shop", member_id=2, members=members)
    assert f'belongs to member {owner} of cluster "{name}", not to member 2 of cluster "shop"' in str(caught.value)
    assert ("tenure restore --id ID --members" in str(caught.value)) == (owner == 1)
    if name == "shop":
        assert (caught.value.found, caught.value.expected) == (str(owner), "2")


def test_single_voter_configured_with_three_members_warns_but_works(tmp_path, caplog, monkeypatch):
    members = free_addresses([1, 2, 3])

    def warns(directory, listed):
        caplog.clear()
        tenure.open(tmp_path / directory, cluster="shop", members=listed).close()
        return "member 1 is the only voter of its cluster, although its settings list 3" in caplog.text

    assert not warns("of three", members)
    assert not warns("alone", {1: members[1]})
    assert warns("alone", members)
    with tenure.open(tmp_path / "alone", cluster="shop", members=members) as store:
        assert store.increment("n", timeout=HANG_S) == 1
        refresh = GroupMembership.refresh  # delayed, so that the member closes before seeing the change
        monkeypatch.setattr(GroupMembership, "refresh", lambda group: (time.sleep(0.3), refresh(group)))
        store.engine.add_learner(2, members[2], timeout=HANG_S)
    assert not warns("alone", members)


def test_an_embedded_member_has_an_admin_endpoint(tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0") as store, admin.serve(store) as endpoint:
        store["k"] = b""
        told = admin.ask_status(f"127.0.0.1:{endpoint.port}")
    assert (told["state"], told["keys"], told["redis_address"]) == ("leader", 1, store.engine.redis_address)


def test_config_passed_as_a_dict_is_rejected(tmp_path):
    with pytest.raises(InvalidArgument, match=r"config: expected a tenure\.Config, not dict"):
        tenure.open(tmp_path / "data", config={"fsync": "always"})
    assert not (tmp_path / "data").exists()


def test_cluster_can_be_opened_by_the_uuid_from_the_error_message(tmp_path):
    identity = uuid.uuid4()
    with tenure.open(tmp_path / "data", cluster=identity) as store:
        store["k"] = b"v"
    with pytest.raises(ForeignCluster, match=f"belongs to member 1 of cluster {identity}.*its name or by this UUID"):
        tenure.open(tmp_path / "data")
    with tenure.open(tmp_path / "data", cluster=str(identity)) as store:
        assert store["k"] == b"v"
