"""Forks that bypass Python's fork hooks, as in uWSGI and C extensions."""

import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S

import tenure

BEGINNING = f'''
import asyncio, ctypes, dataclasses, os, signal, sys, threading, time, traceback, warnings
import concurrent.futures.thread, logging, random  # they register their hooks now

warnings.simplefilter("ignore", DeprecationWarning)  # of forks beside threads
os.register_at_fork = lambda **hooks: None
import tenure
from tenure.errors import ForkedProcess, Timeout

address, directory = sys.argv[1:]


def is_only_thread():
    """Whether this is the newest Python thread, and no other has frames. One that is just starting has none yet."""
    api = ctypes.PyDLL(None)
    api.PyInterpreterState_Get.restype = api.PyInterpreterState_ThreadHead.restype = ctypes.c_void_p
    api.PyThreadState_Get.restype = ctypes.c_void_p
    newest = api.PyInterpreterState_ThreadHead(ctypes.c_void_p(api.PyInterpreterState_Get()))
    return newest == api.PyThreadState_Get() and len(sys._current_frames()) == 1


def forked(work, end=os._exit):
    """Start a child that calls `work`.

    Beside another thread, the C library's fork can leave the GIL itself broken. `os.fork` mends that, and runs no hook
    of tenure's here either.
    """
    child = ctypes.PyDLL(None).fork() if is_only_thread() else os.fork()
    if child == 0:
        signal.alarm({HANG_S:.0f})
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        end(0)
    return child


def succeed(*children):
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * len(children)


def until(condition):
    while not condition():
        time.sleep(0.01)
'''
OPEN = {
    "connect": f"store = tenure.connect(address, timeout={HANG_S})\n",
    "shared": f"store = tenure.open(directory, shared=True, config=tenure.Config(**{settings_of(STABLE)}))\n",
}
stores = pytest.mark.parametrize("opening", OPEN.values(), ids=OPEN)


@pytest.fixture
def run(tmp_path):
    """Start a member, and yield a function that runs a program and expects success."""
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as member:

        def run_program(*parts, before="", options=()):
            program = before + BEGINNING + "".join(map(textwrap.dedent, parts))
            command = [sys.executable, *options, "-c", program, member.engine.redis_address, tmp_path / "data"]
            done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=HANG_S)
            assert done.returncode == 0, done.stderr

        yield run_program


COUNTING = """
    store.increment("n")

    def count(name):
        store[name] = name.encode()
        for _ in range(20):
            store.increment("n")
            assert store[name] == name.encode()

    succeed(*[forked(lambda: count(f"child/{number}")) for number in range(3)])
    succeed(forked(lambda: succeed(forked(lambda: count("grandchild")))))
    count("parent")
    assert store["n"] == b"101"
"""


@stores
def test_each_forked_process_gets_its_own_replies_and_no_write_is_lost(run, opening):
    run(opening, COUNTING)


@pytest.mark.uninstrumented
def test_pure_python_client_detects_the_fork(run, tmp_path):
    ignored = shutil.ignore_patterns("*.so", "__pycache__")
    shutil.copytree(Path(tenure.__file__).parent, tmp_path / "tenure", ignore=ignored)
    check = "assert not tenure._installation.has_compiled_core()\n"
    run(OPEN["connect"], check, COUNTING, options=("-E", "-S"))


@pytest.mark.parametrize("advice", ["raise OSError(22, 'unknown')", "pass"], ids=["refused", "ignored"])
def test_fork_detection_falls_back_to_the_pid_without_wipeonfork(run, advice):
    kernel = f"import mmap\nclass Page(mmap.mmap):\n    def madvise(self, advice): {advice}\nmmap.mmap = Page\n"
    run(OPEN["connect"], COUNTING, before=kernel)


@stores
def test_a_child_neither_holds_nor_releases_its_parents_lock(run, opening):
    program = """
        def child():
            assert lock.lost.is_set()
            lock.__exit__(None, None, None)

        with store.lock("nightly", ttl=3600) as lock:
            tenure._services.locks.acquisitions.GRACE_S = 3600
            succeed(forked(child))
            try:
                with store.lock("nightly", timeout=0):
                    sys.exit("two holders")
            except Timeout:
                assert not lock.lost.is_set()
    """
    run(opening, program)


@stores
@pytest.mark.uninstrumented  # ThreadSanitizer cannot start threads after such a fork
def test_settings_keep_updating_in_a_forked_child(run, opening):
    program = """
        settings = store.settings("app/", dataclasses.make_dataclass("Model", [("n", int, 0)]))

        def child():
            for n in (1, 2):
                store.json["app/n"] = n
                until(lambda: settings.n == n)

        succeed(forked(child))
    """
    run(opening, program)


@stores
def test_child_does_not_flush_its_parents_rate_limit_counts(run, opening):
    program = """
        for _ in range(7):
            store.limit("k", 1000, per=3600)
        succeed(forked(lambda: store.limit("k", 1000, per=3600), end=sys.exit))
        until(lambda: int(store.get("tenure:limit:3600000:k", 0)) >= 8)
        assert store["tenure:limit:3600000:k"] == b"8"
    """
    run(opening, LENGTHEN, program)


def test_child_exit_does_not_wait_for_its_parents_asyncio_threads(run):
    program = """
        asyncio.run(store.aio.increment("n"))
        assert not concurrent.futures.thread._threads_queues  # Python would wait for these at the child's exit
        assert all(one.daemon for one in threading.enumerate() if one is not threading.main_thread())
        succeed(forked(lambda: asyncio.run(store.aio.increment("n")), end=sys.exit))
        assert store.increment("n") == 3
    """
    run(OPEN["connect"], program)


@stores
def test_first_call_in_a_daemon_does_not_close_reused_file_descriptors(run, opening):
    program = """
        store.increment("n")

        def daemon():
            os.closerange(3, 1000)
            files = [os.open(os.devnull, os.O_RDONLY) for _ in range(60)]
            assert store.increment("n") == 2
            assert all(os.path.samestat(os.fstat(one), os.stat(os.devnull)) for one in files)

        succeed(forked(daemon))
    """
    run(opening, program)


def test_forked_process_error_releases_the_inherited_directory_lock_and_ports(run):
    redis, admin = free_addresses([1, 2]).values()
    program = f"""
        def open_member():
            return tenure.open(directory, redis={redis!r}, admin={admin!r})

        def child(store, parent):
            try:
                store.get("n")
            except ForkedProcess:
                os.kill(parent, signal.SIGKILL)
                until(lambda: not os.path.exists(f"/proc/{{parent}}"))
                os.write(writer, b"orphaned")
                os.read(ending[0], 1)

        def member():
            store, parent = open_member(), os.getpid()
            store["n"] = b"1"
            succeed(forked(lambda: child(store, parent)))

        (reader, writer), ending = os.pipe(), os.pipe()
        os.waitpid(forked(member), 0)
        os.close(writer)
        try:
            assert os.read(reader, 8) == b"orphaned"
            with open_member() as store:
                assert store["n"] == b"1"
        finally:
            os.write(ending[1], b".")
    """
    run(program)
