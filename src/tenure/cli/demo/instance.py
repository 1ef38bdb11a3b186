"""A worker process for `tenure demo --url`. Prints a report for each line of standard input, and exits at EOF."""

import json
import logging
import os
import sys
import threading
import time

import tenure
from tenure._postgresql.installer import CREATED_WARNING

__all__: list[str] = []

ROLE_TTL_S = 3.0
READS_PER_BATCH = 100  # fast reads are timed in batches of this size


class Service:
    """Simulates a typical service that uses the store."""

    def __init__(self, url: str, name: str, rate: float) -> None:
        # Expected in a demo.
        logging.getLogger("tenure.postgresql").addFilter(lambda record: record.msg != CREATED_WARNING)
        self.store = tenure.open(url, name=name, read_mostly=["flags/"])
        self.is_chief, self.counted = False, 0
        self.write_s: float | None = None
        self.stopping = threading.Event()
        self.counting = threading.Thread(target=self._count, args=(1 / rate,), daemon=True)
        self.counting.start()
        threading.Thread(target=self._campaign, daemon=True).start()

    def _count(self, pause_s: float) -> None:
        while not self.stopping.wait(pause_s):
            self.store.get("flags/colour")
            began = time.perf_counter()
            self.store.increment(f"count/{os.getpid()}")
            self.write_s, self.counted = time.perf_counter() - began, self.counted + 1

    def _campaign(self) -> None:
        while True:
            with self.store.elected("chief", ttl=ROLE_TTL_S) as role:
                self.is_chief = True
                role.lost.wait()
                self.is_chief = False

    def report(self) -> dict[str, object]:
        """Return this instance's current state, including how long it takes to read a feature flag."""
        began = time.perf_counter()
        flag = self.store["flags/colour"]
        if (read_s := time.perf_counter() - began) < 1e-4:
            began = time.perf_counter()
            for _ in range(READS_PER_BATCH):
                self.store.get("flags/colour")
            read_s = (time.perf_counter() - began) / READS_PER_BATCH
        return {
            "flag": flag.decode(),
            "read_s": read_s,
            "write_s": self.write_s,
            "counted": self.counted,
            "is_chief": self.is_chief,
        }


def main() -> None:
    service = Service(*json.loads(sys.stdin.readline()))
    for command in sys.stdin:
        if command == "stop\n":
            service.stopping.set()
            service.counting.join()
        print(json.dumps(service.report()), flush=True)


if __name__ == "__main__":
    main()
