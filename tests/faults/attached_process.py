"""A worker that shares a member with the other workers of its machine, and records every call that it makes.

    python attached_process.py DIRECTORY ARGUMENTS_AS_JSON HISTORY_FILE

One thread increments and reads counters. Another reads them with `max_age`, even while the first is blocked. Each line
on stdin names the member that should lead (0 for any); the reply is the pid of the process that runs the member, and
the member's role. The worker exits at EOF.
"""

import contextlib
import ctypes
import json
import os
import random
import signal
import sys
import threading
import time
lazy from collections.abc import Callable

import tenure
from tenure.errors import OutcomeUnknown, Timeout

KEYS = ("a", "b", "c")
MAX_AGES_S = (0.02, 0.3, 0.3, 1.0)
TIMEOUT_S = 0.5
PAUSE_S = 0.02
PR_SET_PDEATHSIG = 1


class Worker:
    def __init__(self, store: tenure.Store, history: str) -> None:
        self.store = store
        self.history = os.open(history, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self.ending = threading.Event()

    def record(self, **call: object) -> None:
        os.write(self.history, json.dumps(call).encode() + b"\n")

    def repeat(self, step: Callable[[str, int], None]) -> None:
        while not self.ending.wait(random.uniform(0, PAUSE_S)):
            try:
                step(random.choice(KEYS), time.monotonic_ns())
            except Timeout:
                continue

    def increment_or_read(self, key: str, call_ns: int) -> None:
        if random.random() < 0.8:
            value = int(self.store.get(key, timeout=TIMEOUT_S) or 0)
            self.record(op="get", key=key, call_ns=call_ns, ret_ns=time.monotonic_ns(), value=value)
            return
        call = {"op": "incr", "key": key, "call_ns": call_ns}
        self.record(**call, status="unknown")  # overridden by the next record, if the outcome becomes known
        try:
            value = self.store.increment(key, timeout=4 * TIMEOUT_S)
        except OutcomeUnknown:
            return
        except Timeout:
            self.record(**call, status="fail")
        else:
            self.record(**call, ret_ns=time.monotonic_ns(), value=value)

    def read_recent(self, key: str, call_ns: int) -> None:
        age = random.choice(MAX_AGES_S)
        if random.random() < 0.5:
            value = self.store.get(key, max_age=age, timeout=TIMEOUT_S / 10)
        else:
            with self.store.snapshot(max_age=age, timeout=TIMEOUT_S / 10) as snapshot:
                assert snapshot.age <= age
                value, age = snapshot.get(key), snapshot.age
        self.record(op="recent", key=key, call_ns=call_ns, ret_ns=time.monotonic_ns(), value=int(value or 0), age=age)


def main(directory: str, arguments: str, history: str) -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    member_id, addresses, reads = json.loads(arguments)
    members = dict(enumerate(addresses, 1))
    group = {"cluster": "attached", "member_id": member_id, "members": members}
    with tenure.open(directory, shared=True, config=tenure.Config(reads=reads), **group) as store:
        worker = Worker(store, history)
        steps = (worker.increment_or_read, worker.read_recent)
        threads = [threading.Thread(target=worker.repeat, args=(step,), daemon=True) for step in steps]
        for thread in threads:
            thread.start()
        for successor in map(int, sys.stdin):
            state = store.engine.state  # blocks until some process is running the member
            if str(state) == "leader" and successor not in (0, member_id):
                with contextlib.suppress(tenure.TenureError):  # the test retries
                    store.engine.transfer_leadership(successor)
            print(json.dumps([store.holder_pid, str(state), all(map(threading.Thread.is_alive, threads))]), flush=True)
        worker.ending.set()
        for thread in threads:
            thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
