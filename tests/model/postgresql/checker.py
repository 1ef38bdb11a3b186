"""Observes real time and every commit, and raises on the first violated guarantee."""

from collections import Counter
from dataclasses import dataclass

from .rows import Answer, Kind, Row
from .rules import POST, STEP, TTL


class Fault(Exception):
    """A violated guarantee. The message starts with a fault name from `RULES`."""


@dataclass
class Call:
    """The timing and outcome of a request."""

    kind: Kind
    began: float
    last_sent: float = 0.0
    took_effect: bool = False
    refused: bool = False


@dataclass
class Write:
    """A value that the key has had."""

    value: int
    committed: float
    row: int  # the row's hash
    is_lost: bool = False


class Checker:
    """Checks the store's guarantees. Only commits lost in a database failover may be missing."""

    def __init__(self) -> None:
        self.now = 0.0
        self.calls: dict[int, Call] = {}
        self.seen: Counter[str] = Counter()
        self._writes = [Write(0, 0.0, 0)]
        self._holder = self._token = 0

    def committed(self, row: Row, last: Row) -> None:
        """Check `row`, which was appended after `last`."""
        self.applied(row, last)
        self.seen["skews"] += row.skew != last.skew
        self.seen["epochs"] += row.epoch != last.epoch
        if last.value > 0 and last.value_ends is not None and row.time >= last.value_ends:
            self._expired(last.value, row)
        for id, answer in row.answers:
            if answer is Answer.DONE:
                self._done(id, row)

    def applied(self, row: Row, last: Row) -> None:
        if (row.n, row.previous) != (last.n + 1, last.hash):
            raise Fault(f"two histories: row {row.n} does not continue row {last.n}")

    def lost(self, row: Row) -> None:
        self.seen["lost rows"] += 1
        for write in self._writes:
            write.is_lost |= write.row == row.hash
        for id, _ in row.answers:
            self.calls[id].took_effect = False

    def _expired(self, id: int, row: Row) -> None:
        self.seen["expiries"] += 1
        if self.now < self.calls[id].began + TTL:
            raise Fault(f"early end: value {id} expired after {self.now - self.calls[id].began:.2f} s")
        self._writes.append(Write(-id, self.now, row.hash))

    def _done(self, id: int, row: Row) -> None:
        call = self.calls[id]
        if call.took_effect:
            raise Fault(f"twice: request {id}")
        if call.refused:
            raise Fault(f"after a refusal: request {id}")
        # Posts expire by group time, which a database clock step can delay.
        if not (self.seen["skews"] or self.seen["steps back"]) and self.now > call.last_sent + POST + STEP + row.slack:
            raise Fault(f"late: request {id}, {self.now - call.last_sent:.2f} s after it was last sent")
        call.took_effect = True
        self.seen[call.kind.name] += 1
        if call.kind is Kind.LOCK:
            # Tokens may decrease if the clock went back and an epoch was lost too.
            if row.version <= self._token and not (self.seen["steps back"] and self.seen["lost rows"]):
                raise Fault(f"token: {row.version} after {self._token}")
            self._holder, self._token = id, row.version
        elif call.kind is not Kind.UNLOCK:
            self._writes.append(Write(id, self.now, row.hash))

    def _values_since(self, began: float) -> list[int]:
        """Return the values a read may see. A lost value stays readable until the next write (not expiry)."""
        values, is_replaced = [], False
        for write in reversed(self._writes):
            if write.is_lost or not is_replaced:
                values.append(write.value)
            if write.committed < began and not write.is_lost:
                if write.value >= 0:
                    break
                is_replaced = True
        return values

    def read(self, began: float, value: int, source: str) -> None:
        self.seen[source] += 1
        if value not in self._values_since(began):
            raise Fault(f"stale read: {value} among the {source}")

    def shows(self, version: int, before: int) -> None:
        """Check that an instance's version never decreases; watchers and snapshots rely on this."""
        if version < before:
            raise Fault(f"went back: version {version} after {before}")

    def told(self, id: int, answer: Answer) -> None:
        call = self.calls[id]
        if answer is Answer.DONE:
            return
        self.seen[answer.name] += 1
        call.refused = True
        if call.took_effect:
            raise Fault(f"after a refusal: request {id} had taken effect")
        if answer is Answer.REFUSED and not any(value % 2 for value in self._values_since(call.began)):
            raise Fault(f"stale refusal: request {id}")

    def granted_elsewhere(self, token: int) -> None:
        self.seen["moves that were called off"] += 1
        self._token = max(self._token, token)

    def uses_lock(self, id: int) -> None:
        self.seen["uses of the lock"] += 1
        if id != self._holder:
            raise Fault(f"early end: request {id} uses the lock of request {self._holder}")
