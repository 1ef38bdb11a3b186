"""Runs the steps of `deploy/Dockerfile` without Docker, mapping image paths to a temporary directory."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
OF_THE_IMAGE = re.compile(r"(?<![\w.])/(source|wheels|data)\b")

pytestmark = [pytest.mark.uninstrumented, pytest.mark.timeout(1800)]


def steps() -> list[tuple[str, str]]:
    """Each instruction with its arguments; continued lines are joined."""
    text = (ROOT / "deploy" / "Dockerfile").read_text().replace("\\\n", " ")
    lines = [line.split(maxsplit=1) for line in text.splitlines() if line and not line.startswith("#")]
    return [(instruction, rest) for instruction, rest in lines]


def copy_checkout(to: Path) -> None:
    """Emulate `COPY .`: copy the working tree's tracked files and the Git history."""
    names = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, check=True, capture_output=True, text=True).stdout
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", str(ROOT), str(to)], check=True)
    subprocess.run(["git", "read-tree", "HEAD"], cwd=to, check=True)  # setuptools-scm finds files by the index
    for name in filter(None, names.split("\0")):
        if (ROOT / name).is_file():
            (to / name).parent.mkdir(parents=True, exist_ok=True)
            (to / name).write_bytes((ROOT / name).read_bytes())


def check_image(tmp_path: Path, instructions: list[tuple[str, str]]) -> None:
    """Follow the instructions, and start a member with the result."""
    # With PYTHONPATH, pip would find this checkout installed, and the member would run it instead of the wheel.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "TENURE_"))}
    environment["TENURE_QUICK"] = "1"  # skip compiler optimization
    entry = None
    stage = 0
    for instruction, rest in instructions:
        if instruction == "FROM":  # each stage gets a fresh virtual environment
            stage += 1
            subprocess.run([sys.executable, "-m", "venv", str(tmp_path / f"python-{stage}")], check=True)
            environment["PATH"] = f"{tmp_path}/python-{stage}/bin:{os.environ['PATH']}"
        elif instruction == "COPY" and rest == ". /source":
            copy_checkout(tmp_path / "source")
        elif instruction == "COPY":
            assert rest == "--from=build /wheels /wheels"
        elif instruction == "RUN":
            command = OF_THE_IMAGE.sub(lambda found: f"{tmp_path}/{found[1]}", rest)
            if os.geteuid() != 0:
                command = re.sub(r"--(owner|group) \d+", "", command)
            subprocess.run(["sh", "-c", command], cwd=tmp_path, env=environment, check=True)
        elif instruction == "ENTRYPOINT":
            entry = rest
        else:
            assert instruction in ("USER", "VOLUME")
    assert entry == '["tenure"]'
    assert (tmp_path / "data").is_dir()
    assert not (tmp_path / "wheels").exists()
    member = [tmp_path / f"python-{stage}/bin/tenure", "serve", "--cluster", "c", "--directory", "data"]
    member += ["--member", "1=127.0.0.1:0,redis=127.0.0.2:0,dynamodb=127.0.0.3:0", "--until-input-ends"]
    started = subprocess.run(
        member, cwd=tmp_path, env=environment, input="", capture_output=True, text=True, timeout=60, check=False
    )
    assert started.returncode == 0, started.stderr
    assert json.loads(started.stdout)["ready"]
    assert "scripts" not in started.stderr  # no warning about missing Lua support


@pytest.mark.long
def test_final_docker_stage_can_start_a_member(distributions: tuple[Path, Path], tmp_path: Path) -> None:
    """Reuses the test suite's wheel, because the first stage takes minutes to compile."""
    (tmp_path / "wheels").mkdir()
    shutil.copy(distributions[1], tmp_path / "wheels")
    instructions = steps()
    last_stage = max(position for position, (instruction, _) in enumerate(instructions) if instruction == "FROM")
    check_image(tmp_path, instructions[last_stage:])


@pytest.mark.release
def test_full_docker_build_can_start_a_member(tmp_path: Path) -> None:
    if not (ROOT / ".git").exists():
        pytest.skip("needs the repository")
    check_image(tmp_path, steps())
