"""A leader whose expired items stay until the test collects them."""

from tenure._redis.codec import decode, encode
from tenure._store import transaction
from tenure._store.driver import DONE, KINDS, Driver
from tenure._store.machine import KeyValueMachine

NOW_MS = 2_000_000_000_000
ONLY_THE_TIME = 9  # size of an entry with only a timestamp


class Leader:
    """A leader that records its entries, and removes expired items only in `collect`."""

    def __init__(self, max_unit_bytes=32 << 20, level=KINDS):
        self.machine = KeyValueMachine()
        self.driver, self.level = Driver(self.machine, max_unit_bytes), level
        self.now_ms, self.entries = NOW_MS, []

    def commit(self):
        if entry := self.driver.take_entry():
            self.driver.apply(entry)
            self.entries.append(entry)
        return len(entry)

    def request(self, request):
        self.driver.begin(self.level)
        code, answer = self.driver.evaluate(1, request, self.now_ms)
        assert code == DONE
        self.logged = self.commit()
        return answer

    def __call__(self, line, *more, database=0):
        return decode(self.request(encode([*line.encode().split(), *more], database)))

    def collect(self):
        """Run one expiry step, and return its entry's size."""
        self.driver.begin(self.level)
        self.driver.collect(self.now_ms)
        return self.commit()

    def commits(self, then, keys=(), ranges=()):
        """Return whether a transaction that read `keys` and `ranges` in state `then` commits."""
        seen = {key: then.get(key) is not None for key in keys}
        counted = [(first, end, then.count_live(first, end)) for first, end in ranges]
        request = transaction.encode(0, then.version, seen, counted, {b"written": (b"", 0)})
        return transaction.decode(self.request(request))[0] == transaction.DONE
