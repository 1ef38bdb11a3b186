"""A service with an embedded member. It watches, locks and writes, and logs each event as a line of JSON.

`test_watches_and_locks.py` runs this script. After a restart it resumes from the end of its event log. On SIGTERM
it writes a final key, and prints "done" once it has seen every member's final key.

    {"change": [place, key]}                the watcher received a change
    {"anew": [version, keys]}               the watcher fell too far behind and reread all keys
    {"wrote": key}                          a write was acknowledged
    {"tries": number, "reads", "appends", "began"}      a transaction is appending its number to lists
    {"done": number, "ended"}; {"refused": number}      the transaction's outcome, if known
    {"final": lists}                        the lists at shutdown
    {"took": token, "wanted_ns", "at_ns"}   the lock was acquired
    {"gave": token, "at_ns"}                the lock was held until at_ns
"""

import ctypes
import json
import os
import random
import signal
import sys
import threading
import time
from pathlib import Path
from typing import Any

import tenure
from tenure.errors import Compacted, Refused, TenureError

PR_SET_PDEATHSIG = 1
LIFETIME_S = 1800
HANG_S = 60


def listed(value: bytes | None) -> list[int]:
    return [int(word) for word in (value or b"").split()]


class Service:
    def __init__(self, folder: Path, id: int, members: dict[int, str]) -> None:
        self.id, self.members = id, members
        self.diary = (folder / f"diary-{id}.jsonl").open("ab", buffering=0)
        text = Path(self.diary.name).read_bytes()
        lines = text[: text.rfind(b"\n") + 1].splitlines()
        self.diary.truncate(text.rfind(b"\n") + 1)  # the last line of a killed process may be incomplete
        self.cursor: Any = 0
        self.ended: set[str] = set()
        for event in map(json.loads, lines):
            if "change" in event:
                self.cursor = tuple(event["change"][0])
            elif "anew" in event:
                self.cursor = event["anew"][0]
        self.incarnation = len(lines)
        self.over = threading.Event()
        self.store = tenure.open(
            folder / f"member-{id}",
            cluster="watched",
            member_id=id,
            members=members,
            # Disable snapshots so that a restarted watcher can replay every missed change from the log.
            config=tenure.Config(
                heartbeat_s=0.05, election_timeout_s=0.5, call_timeout_s=HANG_S, snapshot_every=0, upgrade_trial_s=0.001
            ),
        )

    def note(self, **event: Any) -> None:
        self.diary.write(json.dumps(event).encode() + b"\n")

    def watch(self) -> None:
        while True:
            try:
                for change in self.store.watch("n/", after=self.cursor):
                    key = change.key.decode()
                    self.cursor = change.place
                    self.note(change=[change.place, key])
                    if key.startswith("n/end-"):
                        self.ended.add(key)
            except Compacted:
                with self.store.snapshot() as then:
                    keys = [key.decode() for key, _ in then.items("n/")]
                    self.cursor = then.version
                self.note(anew=[self.cursor, keys])
                self.ended |= {key for key in keys if key.startswith("n/end-")}

    def write(self) -> None:
        number = 0
        while not self.over.is_set():
            number += 1
            key = f"n/{self.id}-{self.incarnation}-{number}"
            try:
                self.store.set(key, str(number).encode(), timeout=5)
                self.note(wrote=key)
            except TenureError:
                time.sleep(0.01)

    def hold(self) -> None:
        rng = random.Random(self.incarnation * 10 + self.id)
        while not self.over.is_set():
            wanted_ns = time.monotonic_ns()
            try:
                with self.store.lock("one", ttl=1.0, timeout=5) as lock:
                    at_ns = time.monotonic_ns()  # read before each check, so the lock was held at this time
                    if lock.lost.is_set():
                        continue
                    self.note(took=lock.token, wanted_ns=wanted_ns, at_ns=at_ns)
                    lock.lost.wait(rng.choice([0.001, 0.01, 0.05]))
                    at_ns = time.monotonic_ns()
                    if not lock.lost.is_set():
                        self.note(gave=lock.token, at_ns=at_ns)
            except TenureError:
                time.sleep(0.01)

    def transact(self) -> None:
        rng = random.Random(self.incarnation * 10 + self.id)
        number = (self.id * 1_000_000 + self.incarnation) * 10_000
        while not self.over.is_set():
            number += 1
            began = time.monotonic()
            epoch = int(began) // 5  # all processes rotate keys together, to keep the lists short
            keys = rng.sample([f"t/{letter}-{epoch}" for letter in "abcde"], 2)
            appends = keys[: rng.randrange(3)]

            def attempt(
                transaction: Any, number: int = number, keys: list[str] = keys, appends: list[str] = appends,
                began: float = began,
            ) -> None:  # fmt: skip
                reads = {key: listed(transaction.get(key)) for key in keys}
                for key in appends:
                    transaction[key] = " ".join(map(str, (*reads[key], number))).encode()
                self.note(tries=number, reads=reads, appends=appends, began=began)

            try:
                self.store.run(attempt, timeout=5)
                self.note(done=number, ended=time.monotonic())
            except Refused:
                self.note(refused=number)
            except TenureError:
                pass
            time.sleep(0.002)

    def run(self) -> bool:
        threads = [
            threading.Thread(target=work, daemon=True) for work in (self.watch, self.write, self.hold, self.transact)
        ]
        for thread in threads:
            thread.start()
        while not self.over.wait(0.05):  # short sleeps, so that signal handlers can run
            pass
        for thread in threads[1:]:
            thread.join(HANG_S)
        self.store.set(f"n/end-{self.id}", b"", timeout=HANG_S)
        end = time.monotonic() + HANG_S
        while len(self.ended) < len(self.members) and time.monotonic() < end:
            time.sleep(0.01)
        self.note(final={key.decode(): listed(value) for key, value in self.store.items("t/")})
        return len(self.ended) == len(self.members)


def main() -> None:
    folder, id, members = Path(sys.argv[1]), int(sys.argv[2]), json.loads(sys.argv[3])
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(LIFETIME_S)
    service = Service(folder, id, {int(one): address for one, address in members.items()})
    signal.signal(signal.SIGTERM, lambda *_: service.over.set())
    print("ready", flush=True)
    print("done" if service.run() else "not all was seen", flush=True)
    sys.stdin.read()  # stay up while other members need this one
    os._exit(0)


if __name__ == "__main__":
    main()
