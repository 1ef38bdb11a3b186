"""The program that runs in the guest. It owns one member, and tests call the methods of `Agent` over a serial port.

Each request and each reply is a line of JSON. The guest has only the standard library and tenure.
"""

import contextlib
import fcntl
import json
import logging
import os
import random
import subprocess
import threading
import time
import traceback
import tty
from pathlib import Path

import tenure
from tenure.errors import OutcomeUnknown, TenureError, Timeout

RNDRESEEDCRNG = 0x5207  # from linux/random.h
WRITERS = 4
MAX_WRITES = 2000  # per writer, between power cuts
VALUE_SLOTS = 10  # a writer reuses this many keys for its values, so that the store stays small


def items_of(writer: int, number: int) -> dict[bytes, bytes]:
    """Return the keys and values of one atomic write. Its size ranges from part of a sector to several pages."""
    value = b"%d:%07d;" % (writer, number) * (1, 40, 900, 3000)[number % 4]
    return {
        b"count/%d" % writer: b"%d" % number,
        b"marker/%d/%d" % (writer, number): b"",
        b"value/%d/%d" % (writer, number % VALUE_SLOTS): value,
    }


def shell(command: str) -> None:
    subprocess.run(command, shell=True, check=True)


class Agent:
    store: tenure.Store
    acknowledged: list[int]

    def warm_up(self) -> None:
        """Preload a member's imports before the VM state is saved."""
        with tenure.open("/tmp/warm-up", config=tenure.Config(segment_bytes=2 << 20, call_timeout_s=600)) as store:
            store.set_many(items_of(0, 0))
            list(store.items())

    def become_unique(self, seed: str, now: float) -> None:
        """Make a restored VM look freshly booted.

        Otherwise every copy would draw the same session ids, and its writes would count as retries of earlier ones.
        """
        with Path("/dev/urandom").open("wb", buffering=0) as generator:
            generator.write(seed.encode())
            fcntl.ioctl(generator, RNDRESEEDCRNG)
        random.seed()
        shell("cd /proc/sys/kernel/random && cat uuid > /tmp/boot_id && mount --bind /tmp/boot_id boot_id")
        time.clock_settime(time.CLOCK_REALTIME, now)

    def mount_disk(self) -> None:
        """Mount the disk. The driver is loaded late to keep disk data out of the saved VM state."""
        shell("modprobe virtio_blk && mount -t ext4 /dev/vda /data")

    def open(self, settings: dict, members: dict[str, str] | None = None) -> None:
        """Start member 1, alone or as one of `members`."""
        group = {"member_id": 1, "members": {int(id): address for id, address in members.items()}} if members else {}
        self.store = tenure.open("/data/app/store", cluster="guest", config=tenure.Config(**settings), **group)

    def is_serving(self) -> bool:
        """Return whether this member is the leader, and holds a lease if it uses leases."""
        engine = self.store.engine
        return engine.leader == 1 and (engine.lease_duration_ns == 0 or engine.try_lease_read() is not None)

    def read_number(self, key: str, timeout_s: float) -> int | None:
        """Return the key's value, or None if the read times out."""
        try:
            return int(self.store.get(key, timeout=timeout_s))
        except Timeout:
            return None

    def stored_writes(self) -> list[int]:
        """Return the stored write count per writer, and check that the store's contents match."""
        stored, expected = dict(self.store.items()), {}
        counts = [int(stored.get(b"count/%d" % writer, 0)) for writer in range(WRITERS)]
        for writer, count in enumerate(counts):
            for number in range(1, count + 1):
                expected |= items_of(writer, number)
        wrong = sorted(key for key in stored | expected if stored.get(key) != expected.get(key))
        assert not wrong, f"wrong or missing values: {wrong[:20]}"
        return counts

    def start_writers(self, counts: list[int]) -> None:
        """Resume each writer after its last stored write."""
        self.acknowledged = counts
        for writer in range(WRITERS):
            threading.Thread(target=self._write, args=[writer], daemon=True).start()

    def acknowledged_writes(self) -> list[int]:
        return self.acknowledged

    def _write(self, writer: int) -> None:
        with contextlib.suppress(OutcomeUnknown, Timeout):  # the disk has lost power
            for _ in range(MAX_WRITES):
                self.store.set_many(items_of(writer, self.acknowledged[writer] + 1))
                self.acknowledged[writer] += 1


def main() -> None:
    logging.basicConfig(level=logging.WARNING)
    agent, port = Agent(), os.open("/dev/ttyS1", os.O_RDWR | os.O_NOCTTY)
    tty.setraw(port)
    agent.warm_up()
    with os.fdopen(port) as requests, os.fdopen(os.dup(port), "w") as replies:
        print(json.dumps({"result": "booted"}), file=replies, flush=True)
        for request in requests:
            method, *arguments = json.loads(request)
            try:
                reply = {"result": getattr(agent, method)(*arguments)}
            except (TenureError, AssertionError) as error:
                reply = {"error": type(error).__name__, "traceback": traceback.format_exc()}
            print(json.dumps(reply), file=replies, flush=True)


if __name__ == "__main__":
    main()
