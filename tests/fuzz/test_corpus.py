"""Every input in the corpus passes, in the ordinary build too, and the seeds are up to date."""

import random
import re
import subprocess
import sys

import pytest
from tests.fuzz import command_seeds, seeds
from tests.fuzz.__main__ import CANARY, TARGETS
from tests.fuzz.build import modules_under_test
from tests.fuzz.inputs import KEPT

from tenure._dev.fuzz import targets
from tenure._redis.table import commands

# Seeds for which the target should accept nothing (for `core`, commit nothing).
REFUSED = {
    ("frame", "half"), ("handshake", "cut"), ("roster", "cut"), ("roster", "none"), ("log", "new"),
    ("core", "follower"), ("core", "holder"), ("core", "snapshot"), ("core", "timeout-now"),
    *{("resp", f"broken-{i}") for i in (0, 1, 2, 5, 6, 7, 8, 9, 10)},
}  # fmt: skip
# Each log segment has a random salt.
REPEATABLE = sorted(set(TARGETS) - {"log"})


@pytest.fixture(scope="module")
def made() -> dict[str, dict[str, bytes]]:
    return seeds.seeds()


def kept(target: str) -> list[bytes]:
    return [path.read_bytes() for path in sorted((KEPT / target).iterdir())]


def test_target_list_matches_compiled_targets_and_corpus_folders():
    assert set(targets.NAMES) == {CANARY, *TARGETS}
    assert {path.name for path in KEPT.iterdir()} == set(TARGETS)


@pytest.mark.parametrize("target", TARGETS)
def test_corpus_replays_without_violations(target):
    accepted = [targets.run(target, data) for data in kept(target)]
    assert sum(accepted) > 0


@pytest.mark.parametrize("target", TARGETS)
def test_only_deliberately_invalid_seeds_are_rejected(made, target):
    for name, data in made[target].items():
        assert (targets.run(target, data) > 0) == ((target, name) not in REFUSED), name


@pytest.mark.parametrize("target", REPEATABLE)
def test_checked_in_seeds_match_current_encoders(made, target):
    found = {path.name.removeprefix("seed-"): path.read_bytes() for path in (KEPT / target).glob("seed-*")}
    assert found == made[target]


def test_every_command_in_the_seeds_succeeds():
    failed = []
    for requests in command_seeds.sessions().values():
        data, before = command_seeds.HEADER, 0
        for request in requests:
            data += request
            accepted = targets.run("redis", data)
            if accepted == before and not request.startswith(b"+"):
                failed.append(request)
            before = accepted
    assert not failed


def test_every_command_has_a_seed(made):
    text = re.sub(r"\r\n\$\d+\r\n", " ", b"".join(made["redis"].values()).decode("latin-1"))
    names = {row["name"].upper().replace("|", " ") for row in commands() if "session" not in row["flags"]}
    names -= {row["name"].upper().partition("|")[0] for row in commands() if "|" in row["name"]}  # parent commands
    missing = {name for name in names if not re.search(rf"\b{name}\s", text)}
    assert missing == {"SCRIPT KILL", "FUNCTION KILL", "TENURE.CHANGES"}  # these need a paused script or a journal


def test_redis_target_registers_commands_in_a_fresh_process():
    program = r"from tenure._dev.fuzz import targets; assert targets.run('redis', bytes(10) + b'SADD s a\n') == 1"
    subprocess.run([sys.executable, "-c", program], check=True)
    assert "tenure._redis.commands.compiled" in modules_under_test()


@pytest.mark.parametrize(
    ("header", "session", "check"),
    [
        (b"\0\0\xff", "SET k a", "redis.call('STRLEN','k') == 2^20 + 3"),
        (b"\0\xf2", "SADD k ... a", "redis.call('SCARD','k') == 1025"),
        (b"\0\xe1", "... SADD k a", "redis.call('SCARD','k') == 256"),
        (b"", "SET k a PX 500; + 500 COLLECT", "redis.call('DBSIZE') == 0"),
    ],
)
def test_input_shorthand_expands_sizes_and_advances_time(header, session, check):
    data = header.ljust(len(command_seeds.HEADER), b"\0") + b"".join(command_seeds.inline(session))
    assert targets.run("redis", data + f'EVAL "assert({check})" 0\n'.encode()) == targets.run("redis", data) + 1


@pytest.mark.parametrize("target", ["entry", "dump"])
def test_inputs_can_stay_valid_when_mutator_lengthens_a_string(made, target):
    data = made[target]["many fields"]
    stretched = {targets.reseal(target, data, seed) for seed in range(1, 400)} - {data}
    assert sum(targets.run(target, one) == targets.run(target, data) for one in stretched) > 10


def test_all_log_seeds_are_checked_in(made):
    assert {path.name.removeprefix("seed-") for path in (KEPT / "log").glob("seed-*")} == set(made["log"])


@pytest.mark.parametrize("target", TARGETS)
def test_truncated_and_mutated_inputs_violate_no_invariant(target):
    rng = random.Random(target)
    for data in rng.sample(inputs := kept(target), min(8, len(inputs))):
        for _ in range(6):
            mutated = bytearray(data[: rng.randrange(len(data) + 1)])
            for _ in range(rng.randrange(4) if mutated else 0):
                mutated[rng.randrange(len(mutated))] = rng.randrange(256)
            targets.run(target, bytes(mutated))
            targets.run(target, targets.reseal(target, bytes(mutated), rng.randrange(1 << 31)))


@pytest.mark.parametrize("target", ["frame", "log", "snapshot"])
def test_mutated_input_is_accepted_only_after_checksums_are_recomputed(made, target):
    name = {"frame": "MsgApp", "log": "short", "snapshot": "joint"}[target]
    data = made[target][name]
    plain = resealed = 0
    whole = targets.run(target, data)
    for seed in range(1, 41):
        changed = bytearray(data)
        changed[-30] ^= seed
        plain += targets.run(target, bytes(changed)) >= whole
        resealed += targets.run(target, targets.reseal(target, bytes(changed), seed)) >= whole
    assert plain == 0
    assert resealed > 10


def test_canary_input_raises_invariant_violated():
    assert targets.run(CANARY, b"can") == 3
    with pytest.raises(targets.InvariantViolated, match="the canary sings"):
        targets.run(CANARY, b"canary")


def test_unknown_target_error_lists_valid_targets():
    with pytest.raises(ValueError, match="no target is called nothing; there are canary, frame"):
        targets.run("nothing", b"")
