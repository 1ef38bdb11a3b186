"""Tests the real forwarder, evaluator and deduplication under seeded faults, without sockets or threads.

`docs/internals/design/0022-repetition.md` has the rules. `TENURE_REPETITION_SEEDS=FIRST:END` runs other seeds.
"""

import os
from collections import Counter

import pytest
from tests.simulation.forwarding.clients import OK, UNKNOWN, Call, Clients, check_order

STORMS = 10
FAULTS = ("resets", "full queues", "cancellations", "elections", "restarts", "lost leases", "attempted transfers")


def run(seeds: range) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds:
        try:
            seen += Clients(seed).run(STORMS)
        except AssertionError as error:
            error.add_note(f"again: TENURE_REPETITION_SEEDS={seed}:{seed + 1}")
            raise
    if len(seeds) > 10:
        assert all(seen[name] for name in FAULTS), seen
        assert seen[f"code {OK}"] > 5 * seen[f"code {UNKNOWN}"] > 0, seen


@pytest.mark.system
def test_retry_invariants_hold_under_random_faults() -> None:
    run(range(*map(int, os.environ.get("TENURE_REPETITION_SEEDS", "0:24").split(":"))))


@pytest.mark.release
@pytest.mark.timeout(1800)
def test_retry_invariants_hold_for_many_seeds() -> None:
    run(range(1000, 3000))


def test_checker_detects_reordered_commands() -> None:
    def calls(length: int) -> list[Call]:
        return [
            Call("move", b"", 1, 0, 1, code=OK, answer=b"token:1;"),
            Call("length", b"", 1, 0, 1, code=OK, answer=length),
        ]

    check_order(calls(1), [b"token:1;"])
    with pytest.raises(AssertionError, match="order"):
        check_order(calls(0), [b"token:1;"])
