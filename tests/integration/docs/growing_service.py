"""A service that writes until SIGTERM, and remembers what it wrote. Its next run checks that all of it is there."""

import pickle
import random
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import tenure

MEMORY = Path("service.pickle")
KEYS, WRITERS = int(sys.argv[1]), 4


def write(store, expected, number):
    rng, writes = random.Random(number), 0
    while not stopping.wait(0.002):
        key = b"order/%d" % rng.randrange(number, KEYS, WRITERS)
        if (writes := writes + 1) % 5:
            store.set(key, expected.setdefault(key, b"") + b"+", ex=rng.choice([None, 3600]))
            expected[key] += b"+"
        else:
            store.delete(key)
            expected.pop(key, None)
    return writes


stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
with tenure.open() as store, ThreadPoolExecutor(WRITERS) as pool:
    if MEMORY.exists():
        expected, token, rate = pickle.loads(MEMORY.read_bytes())
        with store.lock("job") as held:
            assert held.token > token
        assert dict(store.items("order/")) == expected
        print(f"found all {len(expected)} orders, after {rate:.0f} writes a second")
    else:
        expected = {b"order/%d" % number: b"x" * 100 for number in range(KEYS)}
        store.set_many(expected)
        began, writers = time.monotonic(), [pool.submit(write, store, expected, number) for number in range(WRITERS)]
        print("writing", flush=True)
        rate = sum(writer.result() for writer in writers) / (time.monotonic() - began)
        with store.lock("job") as held:
            MEMORY.write_bytes(pickle.dumps((expected, held.token, rate)))
