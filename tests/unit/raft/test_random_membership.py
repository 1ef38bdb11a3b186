"""Random membership changes under faults must preserve all invariants, and the group must recover."""

from collections import Counter

import pytest

from tenure._dev.proof.raft.node import RawNode as ProofNode

from .random_cluster import Violation, World

SEEDS = range(1, 25)
STEPS = 6000


@pytest.mark.system(keep=4)
@pytest.mark.parametrize("seed", SEEDS)
def test_invariants_hold_under_random_membership_changes(seed: int) -> None:
    world = World(seed)
    world.run(STEPS)
    assert world.heal(), f"no progress after everybody came back: {world.counts}"


def test_simulation_covers_changes_leases_crashes_and_snapshots() -> None:
    total: Counter[str] = Counter()
    for seed in SEEDS[:8]:
        total += World(seed).run(STEPS)
    assert total["changes applied"] > 200
    assert total["watched leases"] > 5000
    assert total["crashes"] > 30
    assert total["snapshots"] > 15


def run_without(guard: int) -> None:
    for seed in SEEDS:
        World(seed, node_type=ProofNode, guards_off=1 << guard).run(STEPS)  # type: ignore[arg-type]


@pytest.mark.parametrize("guard", [12, 13])
def test_simulation_detects_a_disabled_guard(guard: int) -> None:
    """The other guards have dedicated scenarios."""
    with pytest.raises(Violation, match="holds a lease"):
        run_without(guard)
