"""Engines work under gevent's monkey patching; eventlet is rejected."""

import os
import subprocess
import sys

import pytest
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S

START = f"""
import faulthandler
faulthandler.dump_traceback_later({HANG_S - 5}, exit=True)  # deadlocked greenlets hear of no other time limit
from gevent import monkey
monkey.patch_all()
import gevent
import tenure
config = tenure.Config(**{settings_of(STABLE)})
"""


pytest.importorskip("gevent", reason="no build for this interpreter")


def run(script: str, folder) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    return subprocess.run(
        [sys.executable, "-W", "error:::tenure", "-c", script],
        cwd=folder, env=environment, capture_output=True, text=True, check=False, timeout=HANG_S,
    )  # fmt: skip


def test_greenlets_write_concurrently(tmp_path):
    """Uses more greenlets than a thread pool would have threads."""
    result = run(
        START
        + """
running = most = 0

def visit():
    global running, most
    running += 1
    most = max(most, running)
    for _ in range(5):
        store.increment("visits")
    running -= 1

with tenure.open("data", config=config) as store:
    gevent.joinall([gevent.spawn(visit) for _ in range(100)], raise_error=True)
    print(store["visits"].decode(), most)
""",
        tmp_path,
    )
    assert result.stdout == "500 100\n", result.stderr


def test_python_state_machine_and_callbacks_work_under_gevent(tmp_path):
    result = run(
        START
        + """
from tenure.engine._opening import free_addresses
from tenure.engine import NativeEngine

class Upper:
    def apply(self, batch):
        return [command.data.upper() for command in batch]

lost = []
members = free_addresses([1])
engine = NativeEngine(Upper(), directory="data", cluster_id="x", member_id=1, members=members, config=config)
engine.wait_for_leader()
engine.register_leader_loss_callback(lambda: lost.append("lost"))
with gevent.Timeout(config.call_timeout_s):
    print(engine.propose(b"a").value, engine.linearizable_read() > 0)
engine.close()
print(lost)
""",
        tmp_path,
    )
    assert result.stdout == "b'A' True\n['lost']\n", result.stderr


def test_gevent_timeout_interrupts_a_call_and_later_calls_work(tmp_path):
    result = run(
        START
        + """
from threading import Event
from tenure.engine._opening import free_addresses
from tenure.engine import NativeEngine
from tenure.errors import OutcomeUnknown, Timeout

class Gate:
    open = False
    def apply(self, batch):
        while not self.open:
            gevent.sleep(0.01)
        return [command.data for command in batch]

gate = Gate()
members = free_addresses([1])
with NativeEngine(gate, directory="data", cluster_id="x", member_id=1, members=members, config=config) as engine:
    engine.wait_for_leader()
    try:
        with gevent.Timeout(0.2):
            engine.propose(b"a")
    except gevent.Timeout:
        print("gevent")
    while True:
        try:
            engine.propose(b"b", timeout=0.2)
        except OutcomeUnknown:
            print("unknown")
            break
        except Timeout:  # the member did not take it in that time
            pass
    gate.open = True
    print(engine.propose(b"c").value)
""",
        tmp_path,
    )
    assert result.stdout == "gevent\nunknown\nb'c'\n", result.stderr


def test_eventlet_is_rejected_with_a_clear_error(tmp_path):
    result = run("import eventlet\neventlet.monkey_patch()\nimport tenure\ntenure.open('data')", tmp_path)
    assert "tenure.errors.InvalidArgument: tenure needs real threads, but eventlet" in result.stderr


@pytest.mark.skipif(
    os.environ.get("TENURE_SANITIZED") == "address",
    reason="greenlet copies the stack of a compiled call, and AddressSanitizer reports its guard bytes",
)
def test_read_on_another_greenlet_is_not_treated_as_nested(tmp_path):
    result = run(
        START
        + """
from gevent.event import Event
from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine

class Counter:
    count = 0
    def apply(self, batch):
        self.count += 1
        return [None]

def stay(counter):
    entered.set()
    leave.wait()
    return shop.read(lambda same: same.count)

members = {1: "127.0.0.1:0"}
engine = NativeEngine(Counter(), directory="data", cluster_id="c", member_id=1, members=members, config=config)
with Coordinator(engine) as shop:
    entered, leave = Event(), Event()
    first = gevent.spawn(shop.read, stay)
    entered.wait()
    writer = gevent.spawn(shop.dispatch, b"count")
    while engine._guarded_machine.lock.admits(0):
        gevent.sleep(0.001)
    second = gevent.spawn(shop.read, lambda counter: counter.count)
    gevent.sleep(0)
    leave.set()
    writer.get()
    print(first.get(), second.get())
""",
        tmp_path,
    )
    assert result.stdout == "0 1\n", result.stderr
