"""Transfers and audits until the process is killed: `python -m tests.soak.groups.teller ADDRESSES HISTORY SEED`.

Each attempt is logged before it commits, and its outcome afterwards. So a kill leaves an unknown outcome.
"""

import asyncio
import contextlib
import itertools
import json
import os
import random
import sys
import threading
import time
import traceback
from typing import Any
lazy from collections.abc import Callable, Iterator, Mapping

from tests.soak.groups import bank
from tests.soak.groups.checker import Outcome

import tenure
from tenure.errors import Conflict, OutcomeUnknown, TenureError

CALL_S = 3.0
PAUSE_S = 0.01
MAX_THINKING_S = 0.1


class Teller:
    """One thread's calls."""

    def __init__(self, store: Any, history: str, seed: str) -> None:
        self._store, self._random = store, random.Random(seed)
        self._history = os.open(history, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self._ids = (f"{seed}-{number}" for number in itertools.count())
        self._loop = asyncio.new_event_loop()
        self._kind, self._began, self._attempt = "", 0, ""

    def work(self, calls: list[Callable[[Teller], object]]) -> None:
        try:
            while True:
                with self._recording(call := self._random.choice(calls)):
                    call(self)
                time.sleep(PAUSE_S)
        except Exception:  # noqa: BLE001 - the campaign reports it
            self._log(wrong=traceback.format_exc())

    def _log(self, **record: object) -> None:
        os.write(self._history, json.dumps(record).encode() + b"\n")

    @contextlib.contextmanager
    def _recording(self, call: Callable[..., object]) -> Iterator[None]:
        self._kind, self._began, self._attempt = call.__name__, time.monotonic_ns(), ""
        try:
            yield
        except OutcomeUnknown:
            pass
        except TenureError as error:
            if not error.retryable and not isinstance(error, Conflict):
                raise
            self._end_attempt(Outcome.FAILED)
        else:
            self._end_attempt(Outcome.COMMITTED)

    def _end_attempt(self, outcome: Outcome) -> None:
        if self._attempt:
            self._log(id=self._attempt, kind=self._kind, outcome=outcome, ended=time.monotonic_ns())

    def _record_reads(self, items: Mapping[str, bytes], writes: list[str] | None = None) -> str:
        read_at = time.monotonic_ns()
        self._end_attempt(Outcome.FAILED)  # the function runs again only after a conflict
        self._attempt = next(self._ids)
        reads = {key: bank.writer_of(value) for key, value in items.items() if key in bank.ACCOUNTS}
        self._log(id=self._attempt, began=self._began, read_at=read_at, reads=reads, writes=writes or [])
        return self._attempt

    def _record_audit(self, items: Mapping[str, bytes], *, has_receipts: bool = False) -> None:
        if wrong := bank.audit(items, has_receipts=has_receipts):
            self._log(wrong=f"{self._kind}: {wrong}")
        self._record_reads(items)

    # ------------------------------------------------------------------------------------------------------------ calls

    def _move_money(self, transaction: Any, items: Mapping[str, bytes]) -> None:
        """Transfer between the first two accounts. A third one is only read."""
        accounts, amount = list(items)[:2], self._random.randrange(1, 50)
        is_first_attempt, id = not self._attempt, self._record_reads(items, accounts)
        if is_first_attempt and len(items) > len(accounts):  # let others change the third account, and audit it
            time.sleep(self._random.uniform(0, MAX_THINKING_S))
        for account, change in zip(accounts, (-amount, amount), strict=True):
            transaction.set(account, bank.value_of(bank.balance_in(items[account]) + change, id))
            transaction.delete(bank.receipt(account, bank.writer_of(items[account])))
            transaction.set(bank.receipt(account, id), b"")

    def _transfer_function(self) -> Callable[[Any], None]:
        accounts = self._random.sample(bank.ACCOUNTS, self._random.choice([2, 3]))
        return lambda transaction: self._move_money(transaction, {key: transaction[key] for key in accounts})

    def transfer(self) -> None:
        self._store.run(self._transfer_function(), timeout=CALL_S)

    def async_transfer(self) -> None:
        self._loop.run_until_complete(self._store.aio.run(self._transfer_function(), timeout=CALL_S))

    def get(self) -> None:
        account = self._random.choice(bank.ACCOUNTS)
        self._record_reads({account: self._store.get(account, timeout=CALL_S)})

    def get_many(self) -> None:
        self._record_audit(dict(zip(bank.ACCOUNTS, self._store.get_many(bank.ACCOUNTS, timeout=CALL_S), strict=True)))

    def listing(self) -> None:
        items = self._store.items(bank.PREFIX, timeout=CALL_S)
        self._record_audit({key.decode(): value for key, value in items}, has_receipts=True)

    def read_only_run(self) -> None:
        accounts = self._random.sample(bank.ACCOUNTS, len(bank.ACCOUNTS))
        self._store.run(lambda reads: self._record_audit({key: reads[key] for key in accounts}), timeout=CALL_S)


TRANSFERS = [Teller.transfer, Teller.async_transfer]
READS = [Teller.get, Teller.get, Teller.get_many, Teller.listing, Teller.read_only_run]


def open_bank(store: Any) -> None:
    """Create the accounts, unless another teller has."""

    def create(transaction: Any) -> None:
        if bank.ACCOUNTS[0] not in transaction:
            for key, value in bank.opening_items().items():
                transaction.set(key, value)

    while True:
        with contextlib.suppress(TenureError):
            store.run(create, timeout=CALL_S)
            return
        time.sleep(PAUSE_S)


def serve(store: Any, history: str, seed: str) -> None:
    """Work until standard input ends."""

    def start() -> None:
        open_bank(store)
        for number, calls in enumerate([TRANSFERS, TRANSFERS, READS]):
            teller = Teller(store, history, f"{seed}.{number}")
            threading.Thread(target=teller.work, args=(calls,), daemon=True).start()

    threading.Thread(target=start, daemon=True).start()
    print("{}", flush=True)
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    serve(tenure.connect(sys.argv[1]), *sys.argv[2:])
