"""A `store.cached` workload and its checker. All processes call and invalidate the same few keys.

Each cached value is the start time of its computation, on the shared monotonic clock. This module must also run on
older releases.
"""

from __future__ import annotations

import bisect
import collections
import contextlib
import itertools
import json
import random
import threading
import time

import tenure

KEYS = 3
INVALIDATIONS = 0.2  # fraction of steps that invalidate
WHOLE_INVALIDATIONS = 0.1  # fraction of invalidations that cover all keys
THREADS = 2  # exercises polling shared between waiters in one process
PAUSE_S = 0.05


def compute(key):
    """A plain function, since the bound methods of different workers would not share their results."""
    began_ns = time.monotonic_ns()
    time.sleep(random.choice((0, 0.01, 0.05, 0.2)))
    if random.random() < 0.05:
        raise LookupError(key)
    return began_ns


class Caller:
    """Makes random calls, logging each in a single write so that a kill leaves no partial line."""

    def __init__(self, store, folder, name):
        self.path, self.chance = folder / f"cached-{name}.jsonl", random.Random(name)
        self.function = store.cached(ttl=1, stale=5, name="campaign", claim_ttl=1.5, timeout=1)(compute)

    def step(self):
        key = self.chance.randrange(KEYS)
        note = {"key": key, "call_ns": time.monotonic_ns()}
        if self.chance.random() < INVALIDATIONS:
            with contextlib.suppress(tenure.TenureError):
                if self.chance.random() < WHOLE_INVALIDATIONS and hasattr(self.function, "invalidate_all"):
                    note["all"] = True
                    self.function.invalidate_all()
                else:
                    self.function.invalidate(key)
                note["invalidated_ns"] = time.monotonic_ns()
        else:
            try:
                note["computed_ns"] = self.function(key)
            except LookupError:
                pass
            except tenure.TenureError as error:
                note["error"] = repr(error)
        with self.path.open("ab", buffering=0) as diary:
            diary.write(json.dumps(note).encode() + b"\n")
        time.sleep(PAUSE_S)


@contextlib.contextmanager
def running(store, folder, name):
    """Run a caller in several threads during the block."""
    caller, over = Caller(store, folder, name), threading.Event()

    def repeat():
        while not over.is_set():
            caller.step()

    threads = [threading.Thread(target=repeat) for _ in range(THREADS)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join()


def check_cached(folder, counts, restores=()):
    """Return any violations, and update `counts`. Ignores invalidations that `restores` rolled back."""
    notes = [json.loads(line) for path in folder.glob("cached-*.jsonl") for line in path.read_bytes().split(b"\n")[:-1]]
    complaints = sorted({f"a cached function has raised {note['error']}" for note in notes if "error" in note})
    invalidations = collections.defaultdict(list)
    for note in notes:
        if "invalidated_ns" in note and not any(
            note["call_ns"] < ended_ns and note["invalidated_ns"] > began_ns for began_ns, ended_ns in restores
        ):
            for key in range(KEYS) if "all" in note else [note["key"]]:
                invalidations[key].append((note["invalidated_ns"], note["call_ns"]))
            counts["invalidations of all results" if "all" in note else "invalidations"] += 1
    for key, spans in invalidations.items():
        spans.sort()
        latest_begin = list(itertools.accumulate((call_ns for _, call_ns in spans), max))
        for note in (one for one in notes if one["key"] == key and "computed_ns" in one):
            counts["cached results"] += 1
            counts["cached results of earlier calls"] += note["computed_ns"] < note["call_ns"]
            returned = bisect.bisect_left(spans, (note["call_ns"],))
            if returned and note["computed_ns"] < latest_begin[returned - 1]:
                complaints.append(f"a result is older than the invalidation at {latest_begin[returned - 1]}: {note}")
    return complaints[:10]
