"""Watches, locks and transactions stay consistent while members are killed and paused."""

import itertools
import json
import random
import signal
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.serializability import Transaction, check_serializable
from tests.harness.waiting import wait_until

MEMBERS = (1, 2, 3)
WORK = {"done": 10, "took": 2, "change": 30}  # events required from each service between faults


class Services:
    """The service processes, and when each was paused."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.addresses = json.dumps(free_addresses(MEMBERS))
        self.processes: dict[int, Process] = {}
        self.pauses: list[tuple[int, int, int]] = []  # (member id, start_ns, end_ns)

    def start(self, id: int) -> None:
        program = Path(__file__).with_name("service_process.py")
        self.processes[id] = Process(
            [sys.executable, program, self.folder, id, self.addresses],
            log=self.folder / f"{id}.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip

    def says(self, id: int, word: str) -> None:
        assert self.processes[id].read_line().strip() == word, self.processes[id].describe()

    def kill(self, id: int) -> None:
        self.processes[id].end()

    def wait_for_work(self) -> None:
        """Wait until every service has finished further transactions, held the lock again, and seen changes."""

        def count(id: int, event: str) -> int:
            return (self.folder / f"diary-{id}.jsonl").read_bytes().count(b'{"%s"' % event.encode())

        goals = {(id, event): count(id, event) + more for id in MEMBERS for event, more in WORK.items()}
        for (id, event), goal in goals.items():
            wait_until(lambda id=id, event=event, goal=goal: count(id, event) >= goal, f"{id} notes {goal} of {event}")

    def pause(self, id: int, seconds: float) -> None:
        began_ns = time.monotonic_ns()
        self.processes[id].freeze()
        time.sleep(seconds)
        self.processes[id].resume()
        self.pauses.append((id, began_ns, time.monotonic_ns()))

    def diary(self, id: int) -> list[dict[str, Any]]:
        text = (self.folder / f"diary-{id}.jsonl").read_text()
        return [json.loads(line) for line in text[: text.rfind("\n") + 1].splitlines()]


def check_watching(diaries: dict[int, list[dict[str, Any]]]) -> str | None:
    """Describe the first inconsistency in what the watchers saw, or return None.

    A watcher that fell too far behind resumes from a new snapshot.
    """
    together: dict[tuple[int, int], str] = {}
    for change in (event["change"] for diary in diaries.values() for event in diary if "change" in event):
        if together.setdefault(tuple(change[0]), change[1]) != change[1]:
            return f"at {change[0]} one was told of {change[1]}, and another of {together[tuple(change[0])]}"
    order = {cursor: at for at, cursor in enumerate(sorted(together))}
    read: set[str] = set()
    for id, diary in diaries.items():
        last = -1
        for event in diary:
            if "anew" in event:
                version, keys = event["anew"]
                read |= set(keys)
                last = max((at for cursor, at in order.items() if cursor[0] <= version), default=-1)
                if lacking := {key for cursor, key in together.items() if cursor[0] <= version} - set(keys):
                    return f"member {id} read anew, without {sorted(lacking)[:5]}"
            elif "change" in event:
                at = order[tuple(event["change"][0])]
                if at != last + 1:
                    return f"member {id} was told {'twice, or too late,' if at <= last else 'behind a gap'} of {event}"
                last = at
        if last != len(order) - 1:
            return f"member {id} has not heard the end"
    wrote = [event["wrote"] for diary in diaries.values() for event in diary if "wrote" in event]
    if lost := set(wrote) - set(together.values()) - read:
        return f"acknowledged, and never told: {sorted(lost)[:5]}"
    return None


def check_locks(diaries: dict[int, list[dict[str, Any]]], pauses: list[tuple[int, int, int]]) -> str | None:
    """Describe the first violation in the lock's history, or return None."""
    gave = {event["gave"]: event["at_ns"] for diary in diaries.values() for event in diary if "gave" in event}
    held = sorted(
        (event["at_ns"], event["wanted_ns"], event["took"], id)
        for id, diary in diaries.items()
        for event in diary
        if "took" in event
    )
    if len({token for _, _, token, _ in held}) < len(held):
        return "a token was given twice"
    highest, by = 0, 0
    for at_ns, wanted_ns, token, _ in held:
        # A client that requested the lock after another acquired it must get a higher token.
        if token < highest and wanted_ns > by:
            return f"token {token} came after {highest}"
        if token > highest:
            highest, by = token, at_ns
    for (at_ns, _, token, id), (next_ns, _, following, _) in pairwise(held):
        still = any(one == id and begin < gave.get(token, 0) and end > at_ns for one, begin, end in pauses)
        if gave.get(token, 0) > next_ns and not still:
            return f"{following} was given while {token} was held"
    return None


def check_transactions(diaries: dict[int, list[dict[str, Any]]]) -> str | None:
    """Describe what is wrong with the history of transactions, or return None."""
    history: dict[int, Transaction] = {}
    refused: set[int] = set()
    final: dict[str, list[int]] = {}
    for event in itertools.chain(*diaries.values()):
        if "tries" in event:  # keep only the last attempt; earlier ones conflicted
            reads = {key: tuple(numbers) for key, numbers in event["reads"].items()}
            history[event["tries"]] = Transaction(
                event["tries"], event["began"], reads=reads, appends=set(event["appends"])
            )
        elif "done" in event:
            history[event["done"]].ended = event["ended"]
        elif "refused" in event:
            refused.add(event["refused"])
        final = event.get("final", final)
    known = [one for number, one in history.items() if number not in refused]
    return check_serializable(known, {key: tuple(numbers) for key, numbers in final.items()})


def test_every_change_is_seen_once_and_the_lock_has_one_holder(tmp_path: Path, seed: int, long: bool) -> None:
    """Also checks that the transactions are serializable."""
    rng = random.Random(seed)
    services = Services(tmp_path)
    try:
        for id in MEMBERS:
            services.start(id)
        for id in MEMBERS:
            services.says(id, "ready")
        for _ in range(40 if long else 4):
            services.wait_for_work()
            id = rng.choice(MEMBERS)
            if rng.random() < 0.3:
                services.pause(id, rng.uniform(0.2, 2.0))
            else:
                services.kill(id)
                time.sleep(rng.uniform(0.0, 1.5))
                services.start(id)
                services.says(id, "ready")
        services.wait_for_work()
        for process in services.processes.values():
            process.send_signal(signal.SIGTERM)
        for id in MEMBERS:
            services.says(id, "done")
    finally:
        for id in services.processes:
            services.kill(id)
    diaries = {id: services.diary(id) for id in MEMBERS}
    assert check_watching(diaries) is None
    assert check_locks(diaries, services.pauses) is None
    assert check_transactions(diaries) is None


def test_watch_and_lock_checkers_detect_injected_violations() -> None:
    def changes(*numbers: int) -> list[dict[str, Any]]:
        return [{"change": [[number, 1], f"n/{number}", ""]} for number in numbers]

    assert check_watching({1: changes(1, 2), 2: changes(1, 2)}) is None
    assert "twice" in str(check_watching({1: changes(1, 2, 2), 2: changes(1, 2)}))
    assert "behind a gap" in str(check_watching({1: changes(1, 2, 3), 2: changes(1, 3)}))
    assert "the end" in str(check_watching({1: changes(1, 2, 3), 2: changes(1, 2)}))
    anew = [*changes(1), {"anew": [3, ["n/1", "n/2", "n/3"]]}, *changes(4)]
    assert check_watching({1: changes(1, 2, 3, 4), 2: anew}) is None
    anew[1] = {"anew": [3, ["n/1", "n/3"]]}
    assert "without ['n/2']" in str(check_watching({1: changes(1, 2, 3, 4), 2: anew}))
    assert "never told" in str(check_watching({1: [*changes(1), {"wrote": "n/2"}]}))

    def held(token: int, wanted: int, at: int, until: int) -> list[dict[str, Any]]:
        return [{"took": token, "wanted_ns": wanted, "at_ns": at}, {"gave": token, "at_ns": until}]

    assert check_locks({1: held(5, 1, 2, 4), 2: held(6, 3, 5, 6)}, []) is None
    assert "twice" in str(check_locks({1: held(5, 1, 2, 4), 2: held(5, 3, 5, 6)}, []))
    assert "came after" in str(check_locks({1: held(5, 1, 2, 4), 2: held(4, 3, 5, 6)}, []))
    assert "while" in str(check_locks({1: held(5, 1, 2, 9), 2: held(6, 3, 5, 6)}, []))
    assert check_locks({1: held(5, 1, 2, 9), 2: held(6, 3, 5, 6)}, [(1, 3, 8)]) is None
