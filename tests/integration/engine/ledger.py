"""A typical user-defined state machine, with some deliberately faulty commands."""

import hashlib
import json
import threading

from tests.harness.waiting import HANG_S

from tenure.errors import Refused


class Ledger:
    """Accounts. `add NAME N` returns the balance, `take NAME N` refuses an overdraft, and other commands misbehave."""

    def __init__(self):
        self.accounts = {}
        self.seen = []  # indexes applied by this instance
        self.restored = 0

    def apply(self, batch):
        return [self.one(command) for command in batch]

    def one(self, command):
        self.seen.append(command.index)
        what, *rest = command.data.decode().split()
        return getattr(self, f"on_{what}")(*rest)

    def on_add(self, name, amount):
        self.accounts[name] = self.accounts.get(name, 0) + int(amount)
        return b"%d" % self.accounts[name]

    def on_take(self, name, amount):
        if self.accounts.get(name, 0) < int(amount):
            raise Refused(f"{name} has no {amount}", account=name, balance=self.accounts.get(name, 0))
        return self.on_add(name, -int(amount))

    def on_break(self, name):
        self.accounts[name] = "half"
        raise KeyError(name)

    def on_exit(self, name):
        self.accounts[name] = "half"
        raise SystemExit(3)

    def on_text(self, name):
        self.accounts[name] = "half"
        return "no bytes"

    def snapshot(self):
        for name, balance in self.accounts.items():
            yield json.dumps([name, balance]).encode()

    def restore(self, pieces):
        self.restored += 1
        self.accounts = dict(json.loads(piece) for piece in pieces)


class HashedLedger(Ledger):
    """A ledger with a state hash."""

    def state_hash(self):
        return hashlib.sha256(json.dumps(sorted(self.accounts.items())).encode()).digest()


class PlainLedger(Ledger):
    """A ledger without snapshots."""

    snapshot = None
    restore = None


class GatedLedger(Ledger):
    """A ledger whose restore a test can block."""

    def __init__(self):
        super().__init__()
        self.gate = threading.Event()
        self.gate.set()
        self.waiting = threading.Event()

    def restore(self, pieces):
        self.waiting.set()
        assert self.gate.wait(HANG_S)
        super().restore(pieces)


class BatchLedger(Ledger):
    """A ledger that takes its commands in batches."""

    max_batch = 64

    def __init__(self):
        super().__init__()
        self.largest = 0

    def apply(self, batch):
        self.largest = max(self.largest, len(batch))
        return super().apply(batch)
