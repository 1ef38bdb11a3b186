"""Under gevent, tenure uses a native background thread and runs application code in the application's hub."""

import subprocess
import sys
import textwrap

import pytest
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S
from tests.integration.cli.processes import environment

import tenure

PATCH = "from gevent import monkey; monkey.patch_all()"
PROGRAM = """
    import dataclasses, sys, tenure
    {lengthen}
    tenure._services.locks.acquisitions.RENEWALS_PER_TTL = 60
    _, directory, address, way = sys.argv
    config = tenure.Config(call_timeout_s={hang_s}, stall_limit_s={hang_s})
    if way == "connect":
        store = tenure.connect(address, timeout={hang_s})
    else:
        store = tenure.open(directory, shared=way == "shared", config=config)
    flags = store.settings("flags/", dataclasses.make_dataclass("Flags", [("number", int, 0)]))
    {late}
    import gevent, gevent.queue
    hubs = gevent.queue.Queue()
    store.every(0.1, name="job")(lambda: hubs.put(("job", gevent.get_hub())))
    tenure.feed_of(flags).on_change(lambda before, after: hubs.put(("callback", gevent.get_hub())))

    watcher = gevent.spawn(next, store.watch("flags/"))
    gevent.idle()
    store["flags/number"] = b"1"
    assert (flags.number, watcher.get(timeout={hang_s}).value) == (1, b"1")

    with store.lock("stock", ttl={hang_s}) as lock:
        until = lock.lost.acquisition.valid_until
        while lock.lost.acquisition.valid_until == until and not lock.lost.is_set():  # no other greenlet runs meanwhile
            pass
        assert not lock.lost.is_set()

    seen = set()
    while len(seen) < 2:
        kind, hub = hubs.get(timeout={hang_s})
        assert hub is gevent.get_hub()
        seen.add(kind)
    store.close()
"""


@pytest.mark.parametrize(
    ("way", "is_late"), [("shared", False), ("open", False), ("connect", False), ("connect", True)]
)
def test_background_services_run_while_a_greenlet_blocks_the_hub(tmp_path, way, is_late):
    pytest.importorskip("gevent")
    program = PROGRAM.format(late=PATCH if is_late else "", lengthen=LENGTHEN, hang_s=HANG_S)
    source = ("" if is_late else PATCH) + textwrap.dedent(program)
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as member:
        command = [sys.executable, "-W", "ignore", "-c", source, tmp_path / "data", member.engine.redis_address, way]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=2 * HANG_S, env=environment(), check=False
        )
    assert (done.returncode, done.stderr) == (0, "")


def test_exit_releases_a_lock_acquired_by_a_finished_greenlet(tmp_path):
    pytest.importorskip("gevent")
    source = f"""{PATCH}; import gevent, sys, tenure
{LENGTHEN}
store = tenure.open(sys.argv[1], config=tenure.Config(stall_limit_s={HANG_S}))
gevent.spawn(store.lock("stock", ttl=600).acquire).get()"""
    command = [sys.executable, "-W", "ignore", "-c", source, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * HANG_S, env=environment(), check=False)
    assert (done.returncode, done.stderr) == (0, "")
    with tenure.open(tmp_path) as store:
        assert store.lock("stock").owner() is None


def run_patched(body, *arguments):
    pytest.importorskip("gevent")
    source = f"{PATCH}; import gevent, sys, tenure\n{LENGTHEN}\n{textwrap.dedent(body)}"
    command = [sys.executable, "-W", "ignore", "-c", source, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * HANG_S, env=environment(), check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("is_shared", [False, True])
def test_tenure_objects_hold_no_gevent_locks(tmp_path, is_shared):
    """`Holder` is exempt, because only greenlets use its lock, and a thread's lock belongs to `threading`."""
    body = f"""
        import asyncio, gc, gevent.lock, gevent.thread
        with tenure.open(sys.argv[1], shared={is_shared}) as store:
            asyncio.run(store.aio.set("key", b"", timeout={HANG_S}))
            exempt = ("Holder", "CheckedThread")
            for one in gc.get_objects():
                if str(type(one)).startswith("<class 'tenure.") and type(one).__name__ not in exempt:
                    for name, value in getattr(one, "__dict__", {{}}).items():
                        value = value[1] if name == "_made" and value else value
                        if isinstance(value, gevent.lock.RLock | gevent.thread.LockType):
                            print(type(one), name)
    """
    assert run_patched(body, tmp_path) == ""


def test_a_mutex_excludes_greenlets_and_threads_and_does_not_block_the_hub():
    body = """
        from tenure._process.mutex import new_mutex
        mutex, counts = new_mutex(), [0]
        def count():
            for _ in range(20):
                with mutex, mutex:
                    seen = counts[0]
                    gevent.sleep(0.001)
                    counts[0] = seen + 1
        threads = [gevent.get_hub().threadpool.spawn(count) for _ in range(2)]
        for one in [gevent.spawn(count), gevent.spawn(count), *threads]:
            one.get()
        print(counts)
    """
    assert run_patched(body) == "[80]\n"


def test_log_handlers_do_not_run_on_engine_threads():
    body = """
        import logging, threading
        from tenure.engine._runtime.greenlets import new_thread
        logger, handler, threads = logging.getLogger("tenure.engine"), logging.Handler(), []
        handler.emit = lambda record: threads.append(threading.get_native_id())
        logger.addHandler(handler)
        gevent.sleep(0)
        new_thread("engine", lambda: logger.warning("news")).start()
        while not threads:
            gevent.sleep(0.01)
        print(threads == [threading.get_native_id()])
    """
    assert run_patched(body) == "True\n"


def test_process_with_a_blocked_hub_starts_no_jobs(tmp_path):
    body = """
        from tenure._api import problems
        import tenure._services.schedules.runner
        tenure._services.schedules.runner.SETTLING_S = 0
        tenure._services.schedules.runner.BLOCKED_HUB_S = 0.1
        reports, ran = [], gevent.event.Event()
        problems.report = lambda backend, kind, *_, **__: reports.append(kind)
        with tenure.connect(sys.argv[1]) as store:
            store.every(0.1, name="job")(lambda: ran.set())
            while not reports:
                monkey.get_original("time", "sleep")(0.01)
            print(reports, ran.is_set())
            while not ran.wait(1):  # gevent takes a wait without a timeout for a deadlock
                pass
    """
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member:
        assert run_patched(body, member.engine.redis_address) == "['schedule_blocked'] False\n"


def run_to_end(program, directory):
    """Returns what the program has printed."""
    pytest.importorskip("gevent")
    command = [sys.executable, "-c", textwrap.dedent(program), str(directory)]
    ran = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False, timeout=2 * HANG_S)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def test_threads_of_an_open_store_tolerate_a_half_imported_gevent(tmp_path):
    """The thread that reopens a member asks about gevent several times a second, whatever the others are doing."""
    program = """
        import sys
        from tenure._process.greenlets import gevent_monkey

        answers = set()

        class Bystander:
            def find_spec(self, name, *_):
                if "gevent.monkey" in sys.modules:
                    answers.add(gevent_monkey())

        sys.meta_path.insert(0, Bystander())
        import gevent.monkey
        print(answers)
    """
    assert run_to_end(program, tmp_path) == "{None}\n"


@pytest.mark.parametrize("use", ["pass", "gevent.sleep(0.01)"], ids=["hub never ran", "hub ran"])
def test_closed_store_is_freed_although_the_thread_that_opened_it_has_ended(tmp_path, use):
    program = f"""
        from gevent import monkey; monkey.patch_all(thread=False)
        import gc, gevent, sys, threading, time, weakref, tenure

        def open_store():
            stores.append(tenure.open(sys.argv[1]))
            {use}

        stores = []
        (thread := threading.Thread(target=open_store)).start()
        thread.join()
        core = weakref.ref(stores[0].engine._lifecycle._core)
        stores.pop().close()
        deadline = time.monotonic() + {HANG_S}
        while core() is not None and time.monotonic() < deadline:
            gc.collect()
            time.sleep(0.05)
        print(core())
    """
    assert run_to_end(program, tmp_path) == "None\n"


def test_thread_can_be_joined_if_gevent_patches_after_the_import(tmp_path):
    """A worker of `gunicorn --preload -k gevent` has this order, and joins a shared store's thread at its exit."""
    program = f"""
        from tenure._process.threads import daemon_thread
        {PATCH}
        (thread := daemon_thread("new", print, "ran")).start()
        thread.join({HANG_S})
        print(thread.is_alive())
    """
    assert run_to_end(program, tmp_path) == "ran\nFalse\n"
