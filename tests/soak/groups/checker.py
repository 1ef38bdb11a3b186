"""Checks that a history of transactions is strictly serializable.

Each value names the transaction that wrote it, and a transaction reads every key that it writes. So the history shows
the order of each key's versions, and the check needs no search: the transactions have a serial order that respects real
time unless their dependencies form a cycle.
"""

import bisect
import enum
import graphlib
import itertools
import math
from collections import defaultdict
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator, Mapping

OPENING = "opening"  # the writer of each key's first version


class Outcome(enum.StrEnum):
    COMMITTED = "committed"
    FAILED = "failed"
    UNKNOWN = "unknown"


class Transaction(NamedTuple):
    """One attempt. Even one that does not commit must have read a state that existed between `began` and `read_at`.

    Attributes:
        reads: the writer of each key's value.
        ended: when the commit was acknowledged, if it was.
    """

    id: str
    began: float
    read_at: float
    reads: Mapping[str, str]
    writes: Iterable[str] = ()
    outcome: Outcome = Outcome.UNKNOWN
    ended: float = math.inf


def violations(history: Iterable[Transaction]) -> Iterator[str]:
    by_id = {one.id: one for one in history}
    committed = {one.id for one in by_id.values() if one.outcome is Outcome.COMMITTED}
    for one in by_id.values():
        for key, id in one.reads.items():
            if id == OPENING:
                continue
            if id not in by_id or key not in by_id[id].writes or by_id[id].outcome is Outcome.FAILED:
                yield f"{one.id} read {key} from {id}, which did not write it"
                return
            committed.add(id)

    overwriters: dict[tuple[str, str], str] = {}
    for id in sorted(committed):
        for key in by_id[id].writes:
            if (rival := overwriters.setdefault((key, by_id[id].reads[key]), id)) != id:
                yield f"{rival} and {id} both replaced the same version of {key}"
                return

    # Real time is a chain of instants, since an edge for each pair of transactions would take quadratic space.
    ends = {id: one.ended if id in committed and one.writes else one.read_at for id, one in by_id.items()}
    instants = sorted(set(ends.values()))
    earlier: defaultdict[object, set[object]] = defaultdict(set)
    for instant, following in itertools.pairwise(instants):
        earlier[following].add(instant)
    for id, one in by_id.items():
        earlier[ends[id]].add(id)
        if position := bisect.bisect_left(instants, one.began):
            earlier[id].add(instants[position - 1])
        for key, writer in one.reads.items():
            earlier[id].add(writer)
            if (overwriter := overwriters.get((key, writer), id)) != id:
                earlier[overwriter].add(id)
    try:
        graphlib.TopologicalSorter(earlier).prepare()
    except graphlib.CycleError as error:
        cycle = [by_id[node] for node in error.args[1] if node in by_id]
        yield "each of these must precede the next:\n" + "\n".join(map(str, cycle))
