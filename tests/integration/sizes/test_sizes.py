"""Every command, call and write works with every size. docs/internals/testing.md describes the method."""

import contextlib
import dataclasses
import os

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import STABLE, without_sync
from tests.harness.waiting import HANG_S, SLOWDOWN
from tests.integration.migration.servers import OTHER_PROGRAMS, redis_server
from tests.release_check.programs import REDIS_8

from tenure._keyvalue import KeyValue
from tenure._redis.table import commands

from . import templates
from .calls import CALLS, WITHOUT_SIZES
from .drawing import MIB, ROLES, Sizes, thresholds
from .scene import requests_in
from .walk import ARCHIVE, ITEMS, Walk

SEED = os.environ.get("TENURE_SIZES_SEED", "1")
LONG_ROUNDS = int(os.environ.get("TENURE_SIZES_ROUNDS", "10"))
SCENES = [*templates.ALL, *[*CALLS, ITEMS, ITEMS] * 3]
MEMORY = {
    "unlimited": {},
    "full": {"max_memory_bytes": 4 * MIB},
    "evicting": {"max_memory_bytes": 4 * MIB, "evictable_databases": (ARCHIVE,)},
}
SCRIPT_MS = round(HANG_S * 1000) if SLOWDOWN == 1 else 4000  # script time limit
pytestmark = pytest.mark.timeout(60 * SLOWDOWN * max(LONG_ROUNDS, 10))


@pytest.fixture
def walk(tmp_path, monkeypatch):
    monkeypatch.setattr("tenure._services.registry.START_S", HANG_S)  # or slow-loading settings use defaults

    def run(name, scenes, rounds, memory, program="redis-server"):
        config = without_sync(dataclasses.replace(STABLE, upgrade_trial_s=0.001, **MEMORY[memory]))
        with (
            long_time_limits(script_ms=SCRIPT_MS),
            redis_server(program, tmp_path / "redis") as reference,
            LocalCluster(3, redis=True, config=config) as cluster,
            (tmp_path / "scenes.log").open("w") as log,
            contextlib.closing(Walk(cluster, reference.port, log)) as walk,
        ):
            for number in range(rounds):
                walk.round(f"{SEED}/{name}/{memory}/{number}", scenes, with_events=number % 2 != (memory == "full"))
        print(dict(walk.counts), {role: (min(lengths), max(lengths)) for role, lengths in walk.drawn.items()})
        assert walk.counts["restarted keys"]
        assert walk.counts["refused"] < walk.counts["scenes"] / 3
        assert bool(walk.counts["evicted"]) == (memory == "evicting")
        assert memory == "evicting" or bool(walk.counts["refused"]) == (memory == "full")

    return run


def test_every_command_and_call_has_a_generator():
    requests = [parts for template in (*templates.ALL, templates.FLUSH) for _, parts in requests_in(template)]
    generated = {"|".join(map(str, parts[:length])).lower() for parts in requests for length in (1, 2)}
    assert {row["name"] for row in commands()} - generated == set()
    calls = {name for name in dir(KeyValue) if not name.startswith("_")}
    assert calls - WITHOUT_SIZES == {name for names in CALLS.values() for name in names}


def test_generated_lengths_cover_both_sides_of_every_threshold():
    assert {0, 248, 3000, 409_600, MIB} <= set(thresholds())
    drawn = [Sizes(str(seed)) for seed in range(20_000)]
    lengths = {sizes.near(4 * MIB) for sizes in drawn for _ in range(5)}
    assert {max(0, threshold + offset) for threshold in thresholds() for offset in (-1, 0, 1)} <= lengths
    for role in ROLES:
        assert {0, MIB + 1} <= {sizes.usual[role] for sizes in drawn}


@pytest.mark.long
@pytest.mark.parametrize("memory", MEMORY)
def test_random_sizes_match_reference_short_run(walk, memory):
    walk("quick", SCENES, 1, memory)


@pytest.mark.release
@pytest.mark.parametrize("memory", MEMORY)
def test_random_sizes_match_reference_long_run(walk, memory):
    walk("long", SCENES, LONG_ROUNDS, memory)


@pytest.mark.parametrize("program", OTHER_PROGRAMS)
def test_hash_field_ttls_match_redis_8(walk, program):
    if not REDIS_8.runs_at(program):
        pytest.skip("needs Redis 8 in TENURE_REDIS_SERVERS")
    walk("fields", (templates.FIELD_TTLS + templates.HASHES) * 10, LONG_ROUNDS, "unlimited", program)
