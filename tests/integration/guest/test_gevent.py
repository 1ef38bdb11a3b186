"""Under gevent the background thread is a real one, and the application's code runs in the application's hub."""

import subprocess
import sys
import textwrap

import pytest
from tests.integration.cli.processes import environment

import tenure

PATCH = "from gevent import monkey; monkey.patch_all()"
PROGRAM = """
    import dataclasses, sys, tenure
    _, directory, address, way = sys.argv
    store = tenure.connect(address) if way == "connect" else tenure.open(directory, shared=way == "shared")
    flags = store.settings("flags/", dataclasses.make_dataclass("Flags", [("number", int, 0)]))
    {late}
    import gevent, gevent.queue, time
    hubs = gevent.queue.Queue()
    store.every(0.1, name="job")(lambda: hubs.put(("job", gevent.get_hub())))
    tenure.feed_of(flags).on_change(lambda before, after: hubs.put(("callback", gevent.get_hub())))

    watcher = gevent.spawn(next, store.watch("flags/"))
    gevent.sleep(0.05)
    store["flags/number"] = b"1"
    assert (flags.number, watcher.get(timeout=30).value) == (1, b"1")

    with store.lock("stock", ttl=1.5) as lock:
        until = time.monotonic() + 2
        while time.monotonic() < until:  # no other greenlet runs
            pass
        assert not lock.lost.is_set()

    seen = set()
    while len(seen) < 2:
        kind, hub = hubs.get(timeout=30)
        assert hub is gevent.get_hub()
        seen.add(kind)
    store.close()
"""


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(
    ("way", "is_late"), [("shared", False), ("open", False), ("connect", False), ("connect", True)]
)
def test_services_go_on_while_a_greenlet_computes(tmp_path, way, is_late):
    pytest.importorskip("gevent")
    source = ("" if is_late else PATCH) + textwrap.dedent(PROGRAM.format(late=PATCH if is_late else ""))
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0") as member:
        command = [sys.executable, "-W", "ignore", "-c", source, tmp_path / "data", member.engine.redis_address, way]
        done = subprocess.run(command, capture_output=True, text=True, timeout=100, env=environment(), check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_an_exit_gives_back_a_lock_that_an_ended_greenlet_has_acquired(tmp_path):
    pytest.importorskip("gevent")
    source = f"""{PATCH}; import gevent, sys, tenure
store = tenure.open(sys.argv[1])
gevent.spawn(store.lock("stock", ttl=600).acquire).get()"""
    command = [sys.executable, "-W", "ignore", "-c", source, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50, env=environment(), check=False)
    assert (done.returncode, done.stderr) == (0, "")
    with tenure.open(tmp_path) as store:
        assert store.lock("stock").owner() is None
