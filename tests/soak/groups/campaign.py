"""A bank whose accounts are spread over three groups, with audits and backups, under kills, pauses and partitions.

Every audit and every restored backup must have the right total, and the history must be strictly serializable.
"""

import itertools
import json
import shutil
import subprocess
import time
from collections import Counter
from typing import Any
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tests.harness import campaign
from tests.harness.processes import TENURE
from tests.harness.waiting import HANG_S, wait_until
from tests.soak.groups import bank
from tests.soak.groups.checker import Outcome, Transaction, violations
from tests.soak.groups.layouts import GROUPS, LAYOUTS
from tests.soak.groups.teller import READS, TRANSFERS

from tenure.cli.data_directory import open_directory
from tenure.migration import backup

OUTAGE_S = 2.0  # long enough for an election, and for the resolver to end a paused teller's transaction
BACKUP_PAUSE_S = 2.0
CALLS_BETWEEN_FAULTS = 3  # of each kind, by each teller


class Campaign(campaign.Campaign):
    def __init__(self, folder: Path, seed: int, layout: str, reads: str = "lease") -> None:
        super().__init__(folder, seed)
        self._layout = LAYOUTS[layout](folder, seed, reads)
        self._members, self._tellers = self._layout.members, self._layout.tellers
        self._offsets: Counter[int] = Counter()
        self._attempts: dict[str, dict[str, Any]] = {}
        self._done: Counter[tuple[int, str]] = Counter()  # by teller and kind of call
        self._backups: list[tuple[Path, int, int]] = []  # with the times at which each began and ended

    def start(self) -> None:
        self.stack.callback(self._layout.close)
        self._layout.start()
        self.recover()
        self.in_background(self._back_up)

    def _back_up(self) -> None:
        for number in itertools.count():
            file, began = self.folder / f"{number}.backup", time.monotonic_ns()
            command = [*TENURE, "backup", file, *self._layout.backup_options()]
            done = subprocess.run(command, capture_output=True, text=True, timeout=2 * HANG_S, check=False)
            assert done.returncode in {0, 1}, done.stderr
            assert "Traceback" not in done.stderr, done.stderr
            if done.returncode == 0:
                self._backups.append((file, began, time.monotonic_ns()))
            self.report.operations["failed backups" if done.returncode else "backups"] += 1
            if self.over.wait(BACKUP_PAUSE_S):
                return

    def _read_histories(self) -> None:
        for id in self._tellers.members:
            if not (path := self._tellers.history(id)).exists():
                continue
            with path.open("rb") as file:
                file.seek(self._offsets[id])
                lines = [line for line in file.read().splitlines(keepends=True) if line.endswith(b"\n")]
            self._offsets[id] += sum(map(len, lines))
            for record in map(json.loads, lines):
                assert "wrong" not in record, record["wrong"]
                if (kind := record.pop("kind", None)) and record["outcome"] == Outcome.COMMITTED:
                    self._done[id, kind] += 1
                self._attempts.setdefault(record["id"], {}).update(record)

    def recover(self) -> None:
        def has_progressed() -> bool:
            self._read_histories()
            return all(self._done[pair] >= before[pair] + CALLS_BETWEEN_FAULTS for pair in pairs)

        self._read_histories()
        before = self._done.copy()
        pairs = list(itertools.product(self._tellers.members, {call.__name__ for call in TRANSFERS + READS}))
        wait_until(has_progressed, "every teller completes every kind of call")

    def count(self) -> int:
        return self._done.total()

    def finish(self) -> None:
        self._layout.close()
        self._read_histories()

    # ----------------------------------------------------------------------------------------------------------- faults

    def faults(self) -> list[Callable[[], object]]:
        return [
            self.kill_teller,
            self.pause_teller,
            self.kill_leader,
            self.pause_leader,
            self.cut_off_leader,
            self.split_group,
            self.kill_all_members,
            self.await_backup,
        ]

    def _any_leader(self) -> int:
        return self._layout.leader_of(self.random.randrange(GROUPS))

    def kill_teller(self) -> None:
        self._tellers.kill(id := self.random.choice(self._tellers.members))
        self._tellers.start(id)

    def pause_teller(self) -> None:
        self._tellers.freeze(id := self.random.choice(self._tellers.members))
        time.sleep(OUTAGE_S)
        self._tellers.resume(id)

    def kill_leader(self) -> None:
        self._members.kill(id := self._any_leader())
        time.sleep(self.random.uniform(0, OUTAGE_S))
        self._members.start(id)

    def pause_leader(self) -> None:
        self._members.freeze(id := self._any_leader())
        time.sleep(OUTAGE_S)
        self._members.resume(id)

    def _cut_for_a_while(self, *ids: int) -> None:
        network = self._layout.network
        network.cut(*(link for id in ids for link in network.links_of(id)))
        time.sleep(OUTAGE_S)
        network.heal()

    def cut_off_leader(self) -> None:
        self._cut_for_a_while(self._any_leader())

    def split_group(self) -> None:
        """No member of the last group, which decides most transactions, reaches another."""
        self._cut_for_a_while(*self._layout.members_of(GROUPS - 1))

    def kill_all_members(self) -> None:
        for id in self._members.members:
            self._members.kill(id)
        self._members.start_all()

    def await_backup(self) -> bool:
        """No fault, so that each round has a backup that succeeds."""
        count = len(self._backups)
        wait_until(lambda: len(self._backups) > count or self.over.is_set(), "a backup succeeds")
        return False

    # --------------------------------------------------------------------------------------------------------- checking

    def check(self) -> Iterator[str | None]:
        history = [
            Transaction(**attempt | {"outcome": Outcome(attempt.get("outcome", Outcome.UNKNOWN))})
            for attempt in self._attempts.values()
        ]
        for (_, kind), count in self._done.items():
            self.report.operations[kind.replace("_", " ")] += count
        self.report.operations.update(f"{one.outcome} attempts" for one in history if one.writes)
        for file, began, ended in self._backups:
            items = self._restored_items(file)
            if wrong := bank.audit(items, has_receipts=True):
                yield f"{file.name}: {wrong}"
                continue
            # A backup is no single instant, but each of its accounts must be as current as a read.
            reads = ({account: bank.writer_of(items[account])} for account in bank.ACCOUNTS)
            history += (Transaction(f"{file.name} {read}", began, ended, read) for read in reads)
        yield from violations(history)

    def _restored_items(self, file: Path) -> dict[str, bytes]:
        items, directory = {}, self.folder / "data"
        for group in self._layout.restored_groups:
            backup.restore(file, directory, cluster="copy", member_id=1, voters=[1], as_whole=True, group=group)
            with open_directory(directory) as store:
                items |= {key.decode(): value for key, value in store.items(bank.PREFIX, timeout=HANG_S)}
            shutil.rmtree(directory)
        return items
