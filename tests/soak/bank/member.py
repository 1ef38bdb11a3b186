"""Runs one `examples/bank` replica, with client threads that log each outcome."""

from __future__ import annotations

import json
import os
import random
import select
import signal
import sys
import threading
import time
from collections import Counter

from tests.harness.tree import ROOT

from tenure._dev import file_faults
from tenure.config import Config
from tenure.errors import Closed, CommandFailed, CommandUnavailable, OutcomeUnknown, Refused
from tenure.replicated import Replicated, command
from tenure.replicated._answers import AnswerTable

sys.path.append(str(ROOT / "examples/bank"))
from bank import Bank, Declined

sys.path.pop()

ACCOUNTS = "abcdefgh"
OPENING_CENTS = 1000
CALLERS = 6
RAISING_SHARE = 0.05
bias = 0  # nonzero to make this member diverge on purpose


def order_of(transfer_id: str) -> tuple[str, str, int]:
    """Derive a transfer's payer, payee and amount from its id."""
    chance = random.Random(transfer_id)
    return *chance.sample(ACCOUNTS, 2), chance.randrange(1, 300)


def error_of(transfer_id: str) -> type[Exception] | None:
    """Choose the transfer's error, if any: `KeyError` before it changes state, or `ZeroDivisionError` after."""
    chance = random.Random(f"error {transfer_id}")
    return chance.choice([KeyError, ZeroDivisionError]) if chance.random() < RAISING_SHARE else None


class Audited(Bank):
    """Counts how often each transfer has run."""

    def __init__(self) -> None:
        self.balances = dict.fromkeys(ACCOUNTS, OPENING_CENTS)
        self.runs: Counter[str] = Counter()
        self.transfers = 0

    @command
    def order(self, transfer_id: str, payer: str, payee: str, cents: int, error: type[Exception] | None) -> int:
        if error is KeyError:
            raise KeyError(transfer_id)
        self.transfer(payer, payee, cents)
        if error is not None:
            self.balances[payer] = 0
            raise error(transfer_id)
        self.runs[transfer_id] += 1
        self.transfers += 1
        return self.transfers + bias


class Upgraded(Audited):
    """The upgraded bank, with a new command and attribute."""

    def __init__(self) -> None:
        super().__init__()
        self.audits = 0

    @command
    def audit(self) -> int:
        self.audits += 1
        return sum(self.balances.values())


def next_request() -> str:
    """Poll stdin for a line. A blocking read would never run the handler if another thread received SIGTERM."""
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        pass
    return sys.stdin.readline()


def main(given: dict) -> None:
    globals()["bias"] = given["bias"]
    if faults := os.environ.get("TENURE_STORAGE_FAULTS"):
        file_faults.configure(faults)
    if given["is_upgraded"]:  # release 3dd9f532 does not support `raises`
        command(raises=KeyError)(Audited.order)
    if not given["deduplicates"]:
        AnswerTable.find = lambda *_: None
    events = os.open(given["events"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    stopping = threading.Event()

    def note(*event: object) -> None:
        os.write(events, json.dumps(event).encode() + b"\n")

    def transfer(transfer_id: str) -> None:
        note("sent", transfer_id)
        try:
            number = bank.call(Audited.order, transfer_id, *order_of(transfer_id), error_of(transfer_id))
            note("done", transfer_id, number, time.monotonic_ns())
        except (KeyError, CommandFailed) as error:
            note("declared" if error.args == (transfer_id,) else "rolled back", transfer_id)
        except Refused as error:
            note("declined" if isinstance(error, Declined) else "refused", transfer_id)
        except OutcomeUnknown:
            note("unknown", transfer_id)

    def read() -> None:
        began_ns = time.monotonic_ns()
        note("read", began_ns, *bank.read(lambda state: (state.transfers, sum(state.balances.values()))))

    def audit() -> None:
        try:
            note("audit", bank.call(Upgraded.audit))
        except CommandUnavailable as error:
            note("unavailable", error.members)

    def work(caller: int) -> None:
        number = 0
        while not stopping.is_set():
            transfer(f"{given['name']}.{caller}.{(number := number + 1)}")
            try:
                read()
                if given["is_upgraded"] and number % 10 == 1:
                    audit()
            except Closed:
                return
            except Refused, OutcomeUnknown:
                continue

    members = {int(id): address for id, address in given["members"].items()}
    cls, config = Upgraded if given["is_upgraded"] else Audited, Config(**given["config"])
    with Replicated(
        cls, given["directory"], cluster="bank", member_id=given["id"], members=members, config=config
    ) as bank:
        bank.coordinator.on_leadership_change(lambda leads: note("leads", leads, time.monotonic_ns()))
        callers = [threading.Thread(target=work, args=(caller,), daemon=True) for caller in range(CALLERS)]
        for one in callers:
            one.start()
        for line in iter(next_request, ""):
            stopping.set()
            for one in callers:
                one.join()
            if line == "report\n":
                state = bank.read(lambda state: json.dumps(vars(state)))
                print(json.dumps([json.loads(state), dict(bank.engine.status().counters)]), flush=True)
            else:
                print("idle", flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    main(json.loads(sys.argv[1]))
