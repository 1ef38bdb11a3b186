"""Tests the bank example on three processes under power loss, broken connections, snapshots and a rolling upgrade.

The upgrade adds a command and declares an exception. Every member continuously makes transfers, some of which raise,
and reads the total balance. Faults are scheduled by transfer count rather than by time.
"""

import bisect
import contextlib
import dataclasses
import itertools
import json
import random
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path

from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.process_cluster import POWER_LOSS
from tests.harness.processes import PACKAGES, Process
from tests.harness.timing import FAILOVER, settings_of
from tests.harness.tree import ROOT
from tests.harness.waiting import wait_until
from tests.soak.bank.member import ACCOUNTS, OPENING_CENTS, error_of, order_of

IDS = (1, 2, 3)
CONFIG = dataclasses.replace(FAILOVER, snapshot_every=300, tells_address=False)


class Campaign(contextlib.AbstractContextManager):
    """One test run. `events` maps each kind of outcome to (member id, *details) tuples."""

    def __init__(
        self, folder: Path, *, seed: int, deduplicates: bool = True, former: Path = PACKAGES, miscounting: int = 0
    ) -> None:
        """Members import tenure from `former` until upgraded. Member `miscounting` returns wrong results."""
        self.former, self.miscounting = former, miscounting
        self.folder, self.chance, self.deduplicates = folder, random.Random(seed), deduplicates
        self.addresses, self.network = free_addresses(IDS), Network()
        self.members: dict[int, Process] = {}
        self.upgraded: set[int] = set()
        self.events: defaultdict[str, list] = defaultdict(list)
        self.faults: Counter[str] = Counter()
        self._done: Counter[int] = Counter()
        self._offsets = dict.fromkeys(IDS, 0)
        self._starts = itertools.count()

    def __exit__(self, *_: object) -> None:
        for member in self.members.values():
            member.end()
        self.network.close()

    def start(self, id: int) -> None:
        (events := self.folder / f"events-{id}").touch()
        given = {"id": id, "name": next(self._starts), "directory": str(self.folder / str(id)), "events": str(events)}
        given |= {"members": self.network.seen_from(id, self.addresses), "config": settings_of(CONFIG)}
        given |= {"is_upgraded": id in self.upgraded, "deduplicates": self.deduplicates}
        given |= {"bias": int(id == self.miscounting)}
        packages = PACKAGES if id in self.upgraded else self.former
        self.members[id] = Process(
            [sys.executable, "-m", "tests.soak.bank.member", json.dumps(given)], log=self.folder / f"log-{id}",
            env={"PYTHONPATH": f"{packages}:{ROOT}"} | POWER_LOSS, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            text=True,
        )  # fmt: skip

    def done(self, *ids: int) -> int:
        """Read new events, and return the number of transfers acknowledged to these members."""
        for id in IDS:
            with (self.folder / f"events-{id}").open("rb") as file:
                file.seek(self._offsets[id])
                for line in file:
                    if line.endswith(b"\n"):
                        self._offsets[id] += len(line)
                        with contextlib.suppress(ValueError):  # a kill can truncate a line at a page boundary
                            kind, *details = json.loads(line)
                            self.events[kind].append((id, *details))
                            self._done[id] += kind == "done"
        return sum(self._done[id] for id in ids or IDS)

    def advance(self, count: int, *ids: int) -> None:
        goal = self.done(*ids) + count
        while (before := self.done(*ids)) < goal:
            wait_until(lambda before=before: self.done(*ids) > before, f"members {ids or IDS} make transfers")

    def leader(self) -> int:
        self.done()
        return max((at_ns, id) for id, leads, at_ns in self.events["leads"] if leads)[1]

    def others(self, id: int) -> list[int]:
        return [other for other in IDS if other != id]

    # ------------------------------------------------------------------------------------------------------- faults

    def kill(self, id: int, *, absent_for: int = 20) -> None:
        self.members[id].end()
        self.advance(absent_for, *self.others(id))
        self.start(id)
        self.advance(10, id)

    def kill_leader(self) -> None:
        self.kill(self.leader())

    def cut_power(self) -> None:
        """Kill all members and discard unsynced writes, possibly just after commands that raised."""
        for member in self.members.values():
            member.kill()
        for id in IDS:
            self.members[id].end()
            self.start(id)
        for id in IDS:
            self.advance(10, id)

    def leave_behind(self) -> None:
        """Keep a follower down until the leader has compacted its log."""
        self.kill(self.chance.choice(self.others(self.leader())), absent_for=2 * CONFIG.snapshot_every)

    def lose_answers(self) -> None:
        leader = self.leader()
        follower = self.chance.choice(self.others(leader))
        self.network.cut((leader, follower))
        self.advance(20, *self.others(follower))
        self.network.drop((leader, follower))
        self.network.heal()
        self.advance(10, follower)

    def reset(self) -> None:
        self.network.drop(tuple(self.chance.sample(IDS, 2)))
        self.advance(20)

    def upgrade(self) -> None:
        old = [id for id in IDS if id not in self.upgraded]
        id = self.leader() if self.leader() in old else old[0]
        self.members[id].stop()
        self.upgraded.add(id)
        self.kill(id)  # let peers skip this member's failed commands first; upgraded code may not
        kind = "audit" if len(self.upgraded) == len(IDS) else "unavailable"
        wait_until(lambda: self.done() and self.events[kind], f"the new command ends as {kind}")

    # ------------------------------------------------------------------------------------------------------ the run

    def run(self, transfers: int, faults: list[str]) -> list[str]:
        """Inject the faults over at least `transfers` acknowledged transfers, and return any violations."""
        for id in IDS:
            self.start(id)
        for id in IDS:
            self.advance(10, id)
        for position, fault in enumerate(faults, 1):
            getattr(self, fault)()
            self.faults[fault] += 1
            self.advance(transfers * position // len(faults) - self.done())
        self.ask("rest")
        self.reports = [json.loads(line) for line in self.ask("report")]
        self.done()
        return list(self.violations([state for state, _ in self.reports]))

    def ask(self, request: str) -> list[str]:
        for member in self.members.values():
            print(request, file=member.stdin, flush=True)
        return [member.read_line() for member in self.members.values()]

    def violations(self, states: list[dict]):
        events, runs = self.events, Counter(states[0]["runs"])
        if any(state != states[0] for state in states):
            yield "the members' states differ"
        yield from (f"{transfer_id} ran {count} times" for transfer_id, count in runs.items() if count > 1)
        yield from (
            f"{transfer_id} was acknowledged and is lost"
            for _, transfer_id, *_ in events["done"]
            if not runs[transfer_id]
        )
        yield from (
            f"{transfer_id} was refused and ran"
            for _, transfer_id in events["declined"] + events["refused"]
            if runs[transfer_id]
        )
        yield from (f"{transfer_id} has raised and counts" for transfer_id in runs if error_of(transfer_id))
        for kind, errors in (("declared", (KeyError,)), ("rolled back", (KeyError, ZeroDivisionError))):
            yield from (
                f"{transfer_id} ended as {kind}"
                for _, transfer_id in events[kind]
                if error_of(transfer_id) not in errors
            )
        balances = dict.fromkeys(ACCOUNTS, OPENING_CENTS)
        for payer, payee, cents in map(order_of, runs):
            balances[payer] -= cents
            balances[payee] += cents
        if balances != states[0]["balances"]:
            yield f"the balances are {states[0]['balances']}, and should be {balances}"
        sums = [event[-1] for event in events["read"] + events["audit"]]
        yield from (f"a sum was {total}" for total in sums if total != len(ACCOUNTS) * OPENING_CENTS)
        acknowledged = sorted((at_ns, number) for _, _, number, at_ns in events["done"])
        newest = [0, *itertools.accumulate((number for _, number in acknowledged), max)]
        for id, began_ns, seen, _ in events["read"]:
            if seen < (due := newest[bisect.bisect_left(acknowledged, (began_ns,))]):
                yield f"member {id} read {seen} transfers after {due} were acknowledged"
        for id in IDS:
            if "has failed" in (log := (self.folder / f"log-{id}").read_text()):
                yield f"member {id} has failed"
            yield from (
                line
                for line in log.splitlines()
                if "has another answer" in line or "returned a different result" in line
            )

    def summary(self) -> str:
        counts = {kind: len(found) for kind, found in self.events.items()}
        installed = sum(counters["snapshots_installed"] for _, counters in self.reports)
        return f"{counts}; by member {dict(self._done)}; faults {dict(self.faults)}; snapshots installed {installed}"
