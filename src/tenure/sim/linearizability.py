"""Checks whether a history is linearizable. This is the Python interface of the compiled checker.

`check` encodes keys and values as integers, passes all operations to the compiled checker in one buffer, and decodes
the result. It is thread-safe and stateless, and releases the GIL during the search. A search that exceeds its limits is
reported as UNDECIDED, never as linearizable.
"""

import enum
import json
from array import array
from dataclasses import dataclass, field
from typing import Final
lazy from collections.abc import Iterable, Sequence

from tenure._dev.proof import linearizability as compiled
from tenure.sim.history import INCR_ERROR, INT64_MAX, INT64_MIN, HistoryError, Operation, validation_error

__all__ = ["MAX_BYTES", "MAX_STEPS", "Report", "Verdict", "Violation", "check"]

MAX_STEPS = 20_000_000
"""The maximum number of search steps per key, not counting those needed for one pass over the key's history."""
MAX_BYTES = 256 << 20
"""The per-key memory limit for remembering visited search states."""

KINDS: Final = {"set": 0, "get": 1, "incr": 2, "cas": 3, "del": 4}
STATUSES: Final = {"ok": 0, "fail": 1, "unknown": 2}
BAR_WIDTH = 48
CONTEXT_OPERATIONS = 8


class Verdict(enum.Enum):
    """The result of a search. UNDECIDED means a limit was hit before an order was found or ruled out."""

    LINEARIZABLE = "linearizable"
    VIOLATION = "violation"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True)
class Violation:
    """Shows why a key's history is not linearizable: the operation `stuck` does not fit into any valid order.

    Every order that the search tried failed at `stuck` or at an earlier operation.
    """

    key: str
    prefix: Sequence[Operation] = field(repr=False)
    """The longest linearizable prefix, in a valid order. Its `unknown` operations are assumed to have taken effect."""
    state: str
    """The key's value after the prefix, as JSON; null when the key does not exist."""
    stuck: Operation
    unplaced: Sequence[Operation]
    """The operations that were called before `stuck` returned and are not in the prefix. `stuck` comes first."""

    def render(self) -> str:
        """Describe the last operations that could be ordered and those that could not, with a timeline."""
        shown = list(self.prefix[-CONTEXT_OPERATIONS:])
        rest = [operation for operation in self.unplaced if operation is self.stuck or operation.status == "ok"]
        rest += [operation for operation in self.unplaced if operation.status != "ok"]
        hidden = len(rest) - 2 * CONTEXT_OPERATIONS
        rest = rest[: 2 * CONTEXT_OPERATIONS]
        both = [*shown, *rest]
        start = min(operation.call_ns for operation in both)
        end = max(last_known_ns(operation) for operation in both)
        span = max(end - start, 1)
        names = [describe(operation) for operation in both]
        width = min(max(map(len, names)), 60)
        clients = [abbreviate(operation.client) for operation in both]
        client_width = max(map(len, clients))
        lines = [
            f"key {json.dumps(self.key)} is not linearizable",
            f"{len(self.prefix)} operations can be put in order; the value then is {self.state}",
            f"and {describe(self.stuck)} of client {abbreviate(self.stuck.client)} cannot follow.",
            f"time 0 is {start} ns, the right edge is +{span} ns; ~ marks an operation that never returned",
        ]
        for position, operation in enumerate(both):
            if position == 0 and len(self.prefix) > len(shown):
                lines.append(f"  ... {len(self.prefix) - len(shown)} earlier operations in order")
            mark = f"{len(self.prefix) - len(shown) + position + 1:>5}." if position < len(shown) else "     ?"
            if operation is self.stuck:
                mark = " STUCK"
            text = names[position] if len(names[position]) <= width else names[position][: width - 3] + "..."
            lines.append(
                f"{mark} {clients[position]:<{client_width}} {text:<{width}} |{timeline_bar(operation, start, span)}|"
            )
        if hidden > 0:
            lines.append(f"  ... {hidden} more operations that could not be placed")
        return "\n".join(lines)


@dataclass(frozen=True, slots=True)
class Report:
    """The result of checking a history: the verdict, search statistics and any violation."""

    verdict: Verdict
    operations: int
    keys: int
    """The number of keys searched. A violation ends the search, so some keys may not be counted."""
    steps: int
    undecided_keys: Sequence[str]
    violation: Violation | None

    def __bool__(self) -> bool:
        raise TypeError("a Report has no truth value: check its `verdict` attribute instead")


class Interner:
    """Encodes values as the checker's 64-bit words: an integer as twice its value, a string as an odd number."""

    def __init__(self) -> None:
        self.words: dict[str | int | None, int] = {None: compiled.ABSENT}
        self.texts: list[str] = []
        self.too_large: set[int] = set()

    def word(self, value: str | int | None) -> int:
        word = self.words.get(value)
        return self.add(value) if word is None else word

    def add(self, value: str | int | None) -> int:
        number = parse_integer(value) if type(value) is str else value
        if isinstance(number, int) and abs(number) < compiled.INTEGER_BOUND:
            word = number * 2
        else:
            text = str(value)
            if text != value:
                word = self.word(text)  # encode a large integer like its decimal string
            else:
                word = len(self.texts) * 2 + 1
                self.texts.append(text)
            if number is not None:
                self.too_large.add(word)
        self.words[value] = word
        return word

    def text(self, word: int) -> str:
        if word == compiled.ABSENT:
            return "null"
        if word == compiled.UNNAMED:
            return "a text that no other operation mentions"
        return json.dumps(self.texts[word // 2] if word & 1 else str(word // 2))


def parse_integer(text: str) -> int | None:
    """Return the signed 64-bit integer whose shortest decimal form is `text`, or None."""
    if len(text) > 20 or not text.isascii() or not text.lstrip("-").isdigit():
        return None
    try:
        number = int(text)
    except ValueError:
        return None
    return number if str(number) == text and INT64_MIN <= number <= INT64_MAX else None


def check(history: Iterable[Operation], *, max_steps: int = MAX_STEPS, max_bytes: int = MAX_BYTES) -> Report:
    """Check whether a history is linearizable, and return a `Report`.

    Args:
        history: the operations recorded by the clients.
        max_steps: the maximum number of search steps per key. A key that needs more is reported as undecided.
        max_bytes: the maximum search memory per key. A key that needs more is reported as undecided.

    Raises:
        HistoryError: an operation is not valid. The error's `line` is the operation's 1-based position in `history`.
    """
    operations = list(history)
    interner = Interner()
    keys: dict[str, int] = {}
    records = encode(operations, interner, keys)
    names = list(keys)
    verdict, searched, steps, key, stuck, state, prefix, undecided = compiled.check(records, max_steps, max_bytes)
    violation = None
    if verdict == 1:
        violation = build_violation(operations, names[key], stuck, interner.text(state), prefix)
    return Report(
        verdict=(Verdict.LINEARIZABLE, Verdict.VIOLATION, Verdict.UNDECIDED)[verdict],
        operations=len(operations),
        keys=searched,
        steps=steps,
        undecided_keys=tuple(names[number] for number in undecided),
        violation=violation,
    )


def encode(operations: Sequence[Operation], interner: Interner, keys: dict[str, int]) -> array[int]:
    records: list[int] = []
    word = interner.word
    counted: dict[int, int] = {}
    large: dict[int, int] = {}
    for number, operation in enumerate(operations, 1):
        reason = validation_error(operation)
        if reason is not None:
            raise HistoryError(reason, line=number)
        key = keys.setdefault(operation.key, len(keys))
        answered = operation.status == "ok"
        first = second = out = 0
        if operation.op == "get":
            out = word(operation.out) if answered else 0
        elif operation.op == "set":
            first = word(operation.value)  # type: ignore[arg-type]
        elif operation.op == "incr":
            first = 1 if operation.value is None else operation.value  # type: ignore[assignment]
            if answered:
                out = compiled.NOT_INTEGER if operation.out == INCR_ERROR else word(operation.out)
            if operation.status != "fail":
                counted[key] = counted.get(key, 0) + abs(first)
                if out & 1 and out != compiled.NOT_INTEGER:
                    large[key] = number
        elif operation.op == "cas":
            first, second = word(operation.value[0]), word(operation.value[1])  # type: ignore[index]
            out = int(answered and operation.out is True)
        else:
            out = operation.out if answered else 0  # type: ignore[assignment]
        if interner.too_large and operation.op != "incr" and not interner.too_large.isdisjoint((first, second, out)):
            large.setdefault(key, number)
        records += (
            key,
            KINDS[operation.op],
            first,
            second,
            out,
            operation.call_ns,
            operation.ret_ns if answered and operation.ret_ns is not None else operation.call_ns,
            STATUSES[operation.status],
        )
    refuse_large_counters(counted, large, records)
    return array("q", records)


def refuse_large_counters(counted: dict[int, int], large: dict[int, int], records: Sequence[int]) -> None:
    """Raise `HistoryError` if a counter could exceed 2^60, beyond which the checker's arithmetic is not exact."""
    for key in counted.keys() & large.keys():
        raise HistoryError("an incremented key holds an integer beyond 2^60 in magnitude", line=large[key])
    if not counted:
        return
    largest: dict[int, int] = {}
    for offset in range(0, len(records), 8):
        key, kind = records[offset], records[offset + 1]
        if key in counted and kind in (0, 3):
            word = records[offset + 2] if kind == 0 else records[offset + 3]
            if not word & 1:
                largest[key] = max(largest.get(key, 0), abs(word // 2))
    for key, total in counted.items():
        if total + largest.get(key, 0) >= compiled.INTEGER_BOUND:
            first = next(offset for offset in range(0, len(records), 8) if records[offset] == key)
            raise HistoryError("increments could take a key beyond 2^60, the checker's limit", line=first // 8 + 1)


def build_violation(operations: Sequence[Operation], key: str, stuck: int, state: str, prefix: list[int]) -> Violation:
    placed = set(prefix)
    end = operations[stuck].ret_ns
    assert end is not None
    unplaced = [
        operation
        for number, operation in enumerate(operations)
        if operation.key == key
        and number not in placed
        and number != stuck
        and operation.call_ns <= end
        and (operation.status == "ok" or (operation.status == "unknown" and operation.op != "get"))
    ]
    return Violation(
        key=key,
        prefix=tuple(operations[number] for number in prefix),
        state=state,
        stuck=operations[stuck],
        unplaced=(operations[stuck], *unplaced),
    )


def last_known_ns(one: Operation) -> int:
    return one.ret_ns if one.status == "ok" and one.ret_ns is not None else one.call_ns


def abbreviate(value: object) -> str:
    """Escape and truncate a value for a terminal."""
    text = value if isinstance(value, str) and value.isascii() and value.isprintable() else json.dumps(value)
    return text if len(text) <= 24 else text[:21] + "..."


def describe(one: Operation) -> str:
    if one.op == "set":
        call = f"set {abbreviate(json.dumps(one.value))}"
    elif one.op == "cas" and isinstance(one.value, tuple):
        call = f"cas {abbreviate(json.dumps(one.value[0]))} to {abbreviate(json.dumps(one.value[1]))}"
    elif one.op == "incr":
        call = f"incr {1 if one.value is None else one.value}"
    else:
        call = one.op
    if one.status == "unknown":
        return f"{call} -> unknown"
    return call if one.op == "set" else f"{call} -> {abbreviate(json.dumps(one.out))}"


def timeline_bar(one: Operation, start: int, span: int) -> str:
    left = (one.call_ns - start) * (BAR_WIDTH - 1) // span
    if one.status != "ok" or one.ret_ns is None:
        return " " * left + "<" + "~" * (BAR_WIDTH - left - 1)
    right = (one.ret_ns - start) * (BAR_WIDTH - 1) // span
    inner = "=" * (right - left + 1) if right - left < 2 else "<" + "=" * (right - left - 1) + ">"
    return " " * left + inner + " " * (BAR_WIDTH - left - len(inner))
