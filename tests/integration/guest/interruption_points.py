"""Interrupts each public call at each possible point, and checks that the call still works afterwards.

    python -m tests.integration.guest.interruption_points WAY DISTURBANCE DIRECTORY ADDRESS SEED POINTS

A point is where CPython can run signal handlers or the garbage collector: on entry to a Python function, and after
a C function returns. POINTS is the number to sample for each call, or 0 for all.
"""

import asyncio
import collections
import contextlib
import copy
import dataclasses
import faulthandler
import gc
import itertools
import logging
import os
import random
import sys
import threading
import traceback

from tests.harness.waiting import HANG_S

VISITS = 2  # interruptions per instruction and call; acquire and release share code
Flags = dataclasses.make_dataclass("Flags", [("number", int, 0)])
numbers = itertools.count(1)


class Calls:
    """Each method checks one API call. `nested` means that this thread is already inside that call."""

    def __init__(self, store):
        self.store = store
        self.flags = store.settings("flags/", Flags)
        self.shared_lock = store.lock("shared", ttl=600, timeout=HANG_S)

    def name(self):
        return f"{os.getpid()}-{next(numbers)}"

    def set_and_get(self, nested):
        self.store.set(key := self.name(), b"1", ex=600)
        assert self.store.get(key) == b"1"
        assert list(self.store.items(key, limit=1)) == [(key.encode(), b"1")]

    def increment(self, nested):
        assert self.store.increment(self.name(), ex=600) == 1

    def run(self, nested):
        """Force a conflict, so that the retry queues for the key."""

        def double(transaction):
            value = transaction.get(key, b"0")
            if not attempts:
                attempts.append(self.store.set(key, b"1"))
            transaction.set(key, value * 2)

        key, attempts = self.name() if nested else "contested", []
        self.store.run(double, timeout=HANG_S)
        assert self.store.get_many([key]) == [b"11"]

    def lock(self, nested):
        """Take a lock with a long TTL, so that a leak makes the next call fail."""
        with self.store.lock(self.name() if nested else "one", ttl=600, timeout=HANG_S) as lock:
            assert lock.token

    def one_lock_object(self, nested):
        with self.store.lock(self.name()) if nested else self.shared_lock as lock, lock:
            assert not lock.lost.is_set()

    def detach(self, nested):
        with (lock := self.store.lock(self.name(), ttl=600)) as held:
            ticket = held.detach()
        lock.renew(ticket)
        lock.release(ticket)

    def acquire(self, nested):
        lock = self.store.lock(self.name()).acquire()
        assert lock.owner().pid == os.getpid()
        lock.release()

    def semaphore(self, nested):
        with self.store.semaphore(self.name() if nested else "one", 1, ttl=600, timeout=HANG_S) as permit:
            assert permit.token

    def watch(self, nested):
        with self.store.watch(key := self.name() + "/") as changes:
            self.store.set(key, b"3", ex=600)
            assert changes.next(HANG_S).value == b"3"

    def new_settings(self, nested):
        self.store.set((prefix := self.name() + "/") + "number", b"4")
        flags = self.store.settings(prefix, Flags, timeout=HANG_S)
        assert copy.copy(flags) == Flags(4)

    def change_of_settings(self, nested):
        import tenure

        before = self.flags.number
        self.store.increment("flags/number")
        assert tenure.feed_of(self.flags).wait(HANG_S)
        assert self.flags.number > before

    def limit(self, nested):
        assert self.store.limit(self.name(), 5, per=600, timeout=HANG_S)
        assert self.store.limit(self.name(), 10**6, per=600, timeout=HANG_S)
        assert self.store.limit("many", 10**6, per=600, timeout=HANG_S)

    def every(self, nested):
        schedule = self.store.every("@yearly", name=self.name())(lambda: None)
        assert schedule.last_run() is None
        schedule.stop()

    def with_asyncio(self, nested):
        async def use(store, key):
            async with store.watch(key) as changes, store.lock("async", ttl=600, timeout=HANG_S):
                await store.set(key, b"5", ex=600)
                assert await store.get(key) == (await changes.next(HANG_S)).value == b"5"
                assert await store.limit(key, 5, per=600, timeout=HANG_S)

        if nested:  # a signal handler cannot await
            self.lock(nested)
        else:
            asyncio.run(use(self.store.aio, self.name() + "/"))


def leave_garbage(store):
    """Leave a watch and a held lock in a reference cycle."""

    def block():
        with store.lock("garbage", ttl=600, timeout=HANG_S):
            yield

    cycle = [store.watch("garbage/"), block()]
    next(cycle[1])
    cycle.append(cycle)


def fork(call, children):
    if pid := os.fork():
        children.append(pid)
        return
    try:
        threading.Timer(3 * HANG_S, os._exit, (2,)).start()
        call(nested=True)
        in_another_thread(call, nested=True)
    except BaseException:  # noqa: BLE001
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def in_another_thread(call, nested=False):
    done = []
    thread = threading.Thread(target=lambda: done.append(call(nested=nested)), daemon=True)
    thread.start()
    thread.join(2 * HANG_S)
    assert done, "the call does not work in another thread"


class Disturbed(KeyboardInterrupt):
    """A simulated Ctrl-C."""


def disturb(call, wanted, action):
    """Make the call, running `action` at the point `wanted`. Return all points visited."""
    visits, passed = collections.Counter(), []

    def profile(frame, event, argument):
        if event in ("call", "c_return") and is_ours(frame):
            visits[instruction := (frame.f_code.co_qualname, frame.f_lineno, frame.f_lasti)] += 1
            if visits[instruction] <= VISITS:
                passed.append(point := (*instruction, visits[instruction]))
                if point == wanted:
                    action()

    with contextlib.suppress(Disturbed):
        try:
            sys.setprofile(profile)
            call(nested=False)
        finally:
            sys.setprofile(None)
    return passed


def is_ours(frame):
    """Whether the frame is tenure's or called by it. asyncio is excluded, since it is not interrupt-safe."""
    while frame is not None and not (name := frame.f_globals.get("__name__", "")).startswith(("asyncio.", "__main__")):
        if name.startswith("tenure."):
            return True
        frame = frame.f_back
    return False


def interrupt():
    raise Disturbed


def try_points(store, name, disturbance, choose):
    """Interrupt a call at the chosen points, and return their count."""
    call, children = getattr(Calls(store), name), []
    actions = {
        "interrupt": interrupt,
        "collect": gc.collect,
        "nest": lambda: call(nested=True),
        "fork": lambda: fork(call, children),
    }
    call(nested=False)
    points = choose(disturb(call, None, None))
    for point in points:
        print(name, point, flush=True)
        faulthandler.dump_traceback_later(4 * HANG_S, exit=True)
        if disturbance == "collect":
            gc.freeze()  # keeps collections fast
            leave_garbage(store)
        disturb(call, point, actions[disturbance])
        gc.collect(2 if disturbance == "collect" else 0)  # a task that was interrupted is part of a cycle, too
        call(nested=False)
        in_another_thread(call)
        while children:
            assert os.waitpid(children.pop(), 0)[1] == 0, "the call does not work in the child"
    return len(points)


def main(way, disturbance, directory, address, seed, most):
    import concurrent.futures.thread  # noqa: F401 - the standard library keeps its hooks

    os.register_at_fork = lambda **hooks: None  # tenure must notice a fork without them
    import tenure

    def choose(points):
        return chance.sample(points, min(int(most), len(points))) if int(most) else points

    def open_store():
        if way == "connect":
            return tenure.connect(address, timeout=HANG_S)
        config = None if way == "postgresql" else tenure.Config(call_timeout_s=HANG_S, stall_limit_s=HANG_S)
        return tenure.open(directory, shared=way == "shared", config=config)

    logging.getLogger("tenure").setLevel(logging.ERROR)
    sys.unraisablehook = lambda raised: isinstance(raised.exc_value, Disturbed) or sys.__unraisablehook__(raised)
    chance, count = random.Random(seed), 0
    gc.disable()
    for name in [name for name in vars(Calls) if name != "name" and not name.startswith("_")]:
        with open_store() as store:
            count += try_points(store, name, disturbance, choose)
    print("points:", count)


if __name__ == "__main__":
    main(*sys.argv[1:])
