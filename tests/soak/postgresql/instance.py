"""A workload process. Logs each call before and after it runs, so that a kill loses no history."""

import contextlib
import itertools
import json
import logging
import os
import random
import sys
import threading
import time
from pathlib import Path

from tests.soak import cached_load
from tests.soak.permits import use_permits

import tenure
from tenure._postgresql import maintenance, session, tables
from tenure.errors import InvalidArgument, OutcomeUnknown, Refused, Unauthorized

TTL_S = 1.5
KEYS_S = 5  # switch to new keys this often, so that unknown outcomes do not accumulate
FLAG_WRITES = 0.004  # write probability; low since each disables local reads for 2 s


class Client:
    def __init__(self, store, diary, name):
        self.store, self.diary, self.name = store, diary, name
        self.chance, self.numbers, self.seen = random.Random(name), itertools.count(), {}

    def note(self, **fields):
        os.write(self.diary, json.dumps(fields).encode() + b"\n")

    def call(self, op, key, value, function):
        number = f"{self.name}/{next(self.numbers)}"
        self.note(id=number, op=op, key=key, value=value, call_ns=time.monotonic_ns())
        try:
            out, status = function(timeout=self.chance.choice((0.05, 0.5, 3, 3))), "ok"
        except OutcomeUnknown:
            out, status = None, "unknown"
        except Refused:
            out, status = None, "fail"
        out = out.decode() if isinstance(out, bytes) else out
        self.note(id=number, out=out, status=status, ret_ns=time.monotonic_ns())
        return out

    def use_key(self):
        store, chance, round_ = self.store, self.chance, int(time.monotonic() / KEYS_S)
        key, new = f"plain/{round_}/{chance.randrange(3)}", f"{self.name}:{next(self.numbers)}"
        kind = chance.choice(("flag", "flag", "get", "get", "set", "cas", "del", "incr", "incr", "count"))
        if kind == "flag":
            key = f"flags/{round_ // 4}/{chance.randrange(2)}"
            kind = "set" if chance.random() < FLAG_WRITES else "get"
            self.note(is_leased=store._backend.prefix_leases.covers(b"flags/"))
        if kind in {"incr", "count"}:
            key, kind = f"count/{round_}", "get" if kind == "count" else kind
        if kind == "get":
            self.seen = {key: self.call("get", key, None, lambda **limit: store.get(key, **limit))}
        elif kind == "set":
            self.call("set", key, new, lambda **limit: store.set(key, new.encode(), **limit))
        elif kind == "cas":
            old = self.seen.get(key)
            self.call(
                "cas",
                key,
                [old, new],
                lambda **limit: store.compare_and_set(key, old and old.encode(), new.encode(), **limit),
            )
        elif kind == "del":
            self.call("del", key, None, lambda **limit: store.delete(key, **limit))
        else:
            self.call("incr", key, 1, lambda **limit: store.increment(key, **limit))

    def use_lock(self):
        """Acquire the lock, and log the times at which it is known to be held."""
        try:
            with self.store.lock("door", ttl=TTL_S, timeout=self.chance.choice((0, 0.3, 2))) as held:
                for _ in range(self.chance.choice((1, 3, 30))):
                    at = time.monotonic_ns()
                    if held.lost.is_set():
                        break
                    self.note(token=held.token, at_ns=at, holder=self.name)
                    time.sleep(0.01)
        except tenure.TenureError:
            pass
        time.sleep(0.1)

    def repeat(self, step):
        try:
            while os.getppid() != 1:
                step()
                time.sleep(0.004)
        finally:
            logging.exception("a client has ended")  # noqa: LOG004, LOG015
            os._exit(1)


def open_store(url):
    """Retry `open`, as a supervisor would: it fails during a restore or password rotation."""
    for _ in range(300):
        with contextlib.suppress(InvalidArgument, Unauthorized):
            return tenure.open(url, read_mostly=["flags/"], failover_pause_s=TTL_S, create=False)
        time.sleep(0.2)
    raise SystemExit("the store cannot be opened")


def main(url, path, name):
    tables.KEPT_MS, maintenance.SNAPSHOT_BYTES = 1500, 200_000  # truncate the log while instances are frozen
    session.RENEWAL_S = 7
    store = open_store(url)
    diary = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    first, second, third = (Client(store, diary, f"{name}.{number}") for number in range(3))
    losses = logging.Handler(logging.ERROR)
    losses.emit = lambda record: "has gone back" in record.getMessage() and first.note(lost_ns=time.monotonic_ns())
    logging.basicConfig(handlers=[logging.StreamHandler(), losses])
    threading.Thread(target=first.repeat, args=(cached_load.Caller(store, Path(path).parent, name).step,)).start()
    threading.Thread(target=second.repeat, args=(second.use_key,)).start()
    threading.Thread(target=third.repeat, args=(third.use_lock,)).start()
    threading.Thread(target=use_permits, args=(store, Path(path).parent, name, lambda: False)).start()
    first.repeat(first.use_key)


if __name__ == "__main__":
    main(*sys.argv[1:])
