"""Calls survive an exception, a garbage collection, a reentrant call or a fork at any point."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.postgresql_server import new_store
from tests.harness.timing import STABLE
from tests.integration.cli.processes import environment

import tenure

CASES = [
    (way, disturbance)
    for way in ("shared", "connect", "open", "postgresql")
    for disturbance in ("interrupt", "collect", "nest", "fork")
    if (way, disturbance) != ("open", "fork")  # a child cannot use an unshared member
]
# CI runs each disturbance on a shared store and one other kind. The release check runs all pairs.
IN_CI = {("connect", "interrupt"), ("open", "collect"), ("connect", "nest"), ("postgresql", "fork")}
SAMPLED = [
    pytest.param(*case, marks=[] if case[0] == "shared" or case in IN_CI else [pytest.mark.release]) for case in CASES
]


def check(tmp_path, way, disturbance, points):
    """Run the interruption script. Set TENURE_SEED to vary the sample."""
    if disturbance == "fork" and os.environ.get("TENURE_SANITIZED") == "thread":
        pytest.skip("ThreadSanitizer may end a child that starts a thread, if its parent had several")
    with tenure.open(tmp_path / "member", redis="127.0.0.1:0", config=STABLE) as member:
        arguments = [
            way,
            disturbance,
            new_store() if way == "postgresql" else tmp_path / "data",
            member.engine.redis_address,
        ]
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "tests.integration.guest.interruption_points",
                *arguments,
                os.environ.get("TENURE_SEED", "1"),
                points,
            ],
            cwd=Path(__file__).parents[3],
            env=environment(),
            capture_output=True,
            text=True,
            check=False,
        )
    last = done.stdout.splitlines()[-1:]
    assert done.returncode == 0, f"at {last}: {done.stderr}"
    assert "Traceback" not in done.stderr, done.stderr
    return int(last[0].removeprefix("points: "))


@pytest.mark.long
@pytest.mark.parametrize(("way", "disturbance"), SAMPLED)
def test_calls_survive_interruption_at_sampled_points(tmp_path, way, disturbance):
    assert check(tmp_path, way, disturbance, "5") >= 50


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("points", ["20", pytest.param("0", marks=pytest.mark.release)])
@pytest.mark.parametrize("way", ["open", "shared"])
def test_interrupted_open_leaves_nothing_running(tmp_path, way, points):
    done = subprocess.run(
        [sys.executable, "-m", "tests.integration.guest.interrupted_open", way, tmp_path / "data", points],
        cwd=Path(__file__).parents[3],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"at {done.stdout.splitlines()[-1:]}: {done.stderr}"
    assert "Traceback" not in done.stderr, done.stderr


@pytest.mark.release
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("way", "disturbance"), CASES)
def test_calls_survive_interruption_at_every_point(tmp_path, way, disturbance):
    assert check(tmp_path, way, disturbance, "0") > 1000
