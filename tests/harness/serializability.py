"""Checks transaction histories for strict serializability.

Every transaction appends its number to the lists under some keys. A list thus records the order of its writers, and
a read places the reader between two writers (as in Kingsbury and Alvaro, "Elle", 2020). The history is strictly
serializable if and only if the precedence graph has no cycle.
"""

import math
from dataclasses import dataclass, field
from itertools import pairwise

Key = str


@dataclass
class Transaction:
    """What one transaction saw of each list before its own writes, and which lists it appended its number to."""

    number: int
    began: float = 0.0
    ended: float = math.inf  # infinite if the outcome is unknown
    reads: dict[Key, tuple[int, ...]] = field(default_factory=dict)
    appends: set[Key] = field(default_factory=set)


def check_serializable(history: list[Transaction], final: dict[Key, tuple[int, ...]]) -> str | None:
    """Describe a violation in the history, given the final lists, or return None."""
    found = {one.number: one for one in history}
    for key, numbers in final.items():
        if len(set(numbers)) != len(numbers):
            return f"{key}: a transaction took effect twice: {numbers}"
        for number in numbers:
            if number not in found or key not in found[number].appends:
                return f"{key}: {number} was never written"
    after: dict[object, set[object]] = {}

    def comes(first: object, second: object) -> None:
        if first != second:
            after.setdefault(first, set()).add(second)

    for one in history:
        carried_out = [key for key in one.appends if one.number in final.get(key, ())]
        if len(carried_out) not in {0, len(one.appends)}:
            return f"{one.number} was carried out in part: {carried_out} of {one.appends}"
        if one.appends and not carried_out:
            if one.ended < math.inf:
                return f"{one.number} was lost"
            continue
        for key, seen in one.reads.items():
            order = final.get(key, ())
            if order[: len(seen)] != seen:
                return f"{one.number} saw {seen} of {key}, which is {order}"
            if seen:
                comes(seen[-1], one.number)
            if len(seen) < len(order):
                comes(one.number, order[len(seen)])
    for order in final.values():
        for first, second in pairwise(order):
            comes(first, second)
    add_clock(history, comes)
    return cycle(after)


def add_clock(history: list[Transaction], comes) -> None:
    """Add real-time edges, via a chain of end nodes: a transaction that ended before another began precedes it."""
    ends = sorted((one for one in history if one.ended < math.inf), key=lambda one: one.ended)
    for one in ends:
        comes(one.number, ("end", one.number))
    for first, second in pairwise(ends):
        comes(("end", first.number), ("end", second.number))
    at, last = 0, None
    for one in sorted(history, key=lambda one: one.began):
        while at < len(ends) and ends[at].ended < one.began:
            last = ends[at]
            at += 1
        if last is not None:
            comes(("end", last.number), one.number)


def cycle(after: dict[object, set[object]]) -> str | None:
    """Describe a cycle in the precedence graph, or return None."""
    before: dict[object, int] = {}
    for many in after.values():
        for one in many:
            before[one] = before.get(one, 0) + 1
    free = [one for one in after if one not in before]
    while free:
        for one in after.pop(free.pop(), ()):
            before[one] -= 1
            if before[one] == 0:
                del before[one]
                free.append(one)
    if not after:
        return None
    path, at = [], next(iter(after))
    while at not in path:  # every remaining transaction has a remaining successor, or leads into a cycle
        path.append(at)
        at = next((one for one in after.get(at, ()) if one in after), None) or path[0]
    return "one after another: " + " -> ".join(str(one) for one in [*path[path.index(at) :], at])
