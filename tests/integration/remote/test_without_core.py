"""`tenure.connect` in an installation that has only the Python files."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure._api import codec, codec_python

CLIENT = """
import asyncio, concurrent.futures.thread, os, secrets, socket, sys, time
del time.CLOCK_BOOTTIME, socket.TCP_KEEPIDLE, os.register_at_fork  # other systems lack them
import dataclasses, datetime, queue, tenure

with tenure.connect(sys.argv[1], timeout=float(sys.argv[2])) as store:
    watching = store.watch()
    store.set("a", b"1", ex=1000)
    assert next(watching)[:2] == (b"a", b"1")
    assert not store.set_if_absent("a", b"2")
    assert store.get_many(["a", "b"]) == [b"1", None] and store.ttl("a") > 900
    with store.lock("job", ttl=1000) as lock, store.transaction() as transaction:
        assert lock.token and list(transaction.items()) == [(b"a", b"1")]
        transaction["b"] = transaction["a"] + b"x"
    assert asyncio.run(store.aio.increment("a")) == 2
    assert asyncio.run(store.aio.get("a")) == store["a"] == b"2"
    assert store.get("none", 2) == store.json["a"] == 2
    assert store.settings("", dataclasses.make_dataclass("M", [("a", int)])).a == 2
    assert store.limit("a", 1, per=1000) and not store.limit("a", 1, per=1000)
    runs = queue.Queue()
    store.every(datetime.timedelta(seconds=0.1), name="job")(runs.put)
    assert runs.get(timeout=float(sys.argv[2])).token
    try:
        store.increment("b")
    except tenure.errors.InvalidArgument as error:
        print(error.details["reason"])
with tenure.connect(sys.argv[1], timeout=float(sys.argv[2]), read_mostly=["f/"]) as store:
    store["f/ä"] = b"1"
    for read, expected in (
        (lambda: store.get("f/ä", timeout=datetime.timedelta(seconds=9), max_age=1), b"1"),
        (lambda: "f/ä" in store, True),
        (lambda: store.get_many(["f/ä", b"f/none"]), [b"1", None]),
        (lambda: asyncio.run(store.aio.json.get("f/ä")), 1),
    ):
        hits, deadline = store._backend.leases.read_counts()[0], time.monotonic() + float(sys.argv[2])
        while store._backend.leases.read_counts()[0] == hits:
            assert read() == expected and time.monotonic() < deadline
            time.sleep(0.02)
    del store["f/ä"]
    assert store.get("f/ä") is None
tenure.open("data")
"""


@pytest.fixture
def python_files(tmp_path):
    ignored = shutil.ignore_patterns("*.so", "__pycache__")
    shutil.copytree(Path(tenure.__file__).parent, tmp_path / "tenure", ignore=ignored)


@pytest.mark.uninstrumented
@pytest.mark.usefixtures("python_files")
def test_pure_python_install_supports_get_command_but_not_serve(tmp_path):
    def run(*arguments):
        command = [sys.executable, "-E", "-m", "tenure.cli", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as member:
        member["a"] = b"1"
        assert run("get", "a", "--redis", member.engine.redis_address).stdout == "1\n"
    for command in ("demo", "serve"):
        ran = run(command)
        assert ran.returncode == 69
        assert ran.stderr.startswith("tenure: this installation of tenure has no compiled core")


@pytest.mark.uninstrumented
@pytest.mark.usefixtures("python_files")
def test_pure_python_install_can_connect_but_open_raises_import_error(tmp_path):
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as member:
        command = [sys.executable, "-E", "-S", "-c", CLIENT, member.engine.redis_address, str(HANG_S)]
        ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ran.stdout == "not_an_integer\n", ran.stderr
        assert "ImportError: this installation of tenure has no compiled core" in ran.stderr
        assert member["b"] == b"1x"


WORD = st.binary(max_size=200)
NUMBER = st.integers(0, (1 << 64) - 1)


@settings(deadline=None, max_examples=40)
@given(
    number=NUMBER,
    keys=st.dictionaries(WORD, st.booleans(), max_size=3),
    ranges=st.lists(st.tuples(WORD, st.none() | WORD, NUMBER), max_size=3),
    writes=st.dictionaries(WORD, st.none() | st.tuples(WORD, NUMBER), max_size=3),
)
def test_python_and_compiled_codecs_agree(number, keys, ranges, writes):
    def results(one):
        locks, transaction = one.locks, one.transaction
        return (
            one.encode(keys),
            one.decode(b"*4\r\n:-%d\r\n$2\r\n\r\n\r\n_\r\n*1\r\n+OK\r\n" % number),
            transaction.encode(0, number, keys, ranges, writes),
            transaction.encode(1, number, keys, ranges, writes, [(key, number, 1) for key in keys]),
            transaction.encode(0, 0, {}, [], {key: (key, -1) if keys[key] else (None, number) for key in keys}),
            locks.encode(locks.ACQUIRE, b"name", number, 300, 0, b"note"[: len(keys)], b"".join(writes)),
            transaction.NOT_HELD,
            transaction.decode(codec_python.pack(1, number)),
            (transaction.DONE, transaction.CHANGED, transaction.FULL, locks.RENEW, locks.RELEASE),
            locks.encode(locks.ACQUIRE, b"".join(keys), number, 300, locks.WAIT_FOREVER_MS),
            locks.decode(codec_python.pack(number)),
        )

    assert results(codec_python) == results(codec)
