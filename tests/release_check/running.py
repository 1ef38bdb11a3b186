"""Runs one step and saves its log and result."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path
lazy from collections.abc import Sequence

from tests.harness.file_lock import one_at_a_time
from tests.harness.tree import ROOT, working_tree
from tests.release_check.parts import MAKE, PROGRAM, Step
from tests.release_check.programs import Missing, locate
from tests.release_check.results import SKIPPED, UNFINISHED, Result, result_of

# These variables are unset because they could silently exclude tests.
NARROWING = ("PYTEST_ADDOPTS", "SANITIZED_TESTS", "TENURE_ONLY", "TENURE_REDIS_SERVERS")


def result_file(folder: Path, part: str, step: Step) -> Path:
    name = re.sub(r"\W+", "-", step.name).lower()
    return folder / part / f"{name}.json"


def run_logged(command: Sequence[str], environment: dict[str, str], log: Path) -> int:
    """Run a command, printing its output and appending it to the log."""
    with (
        log.open("ab", buffering=0) as file,
        subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as child,
    ):
        file.write(f"$ {' '.join(command)}\n".encode())
        while chunk := child.stdout.read1():
            file.write(chunk)
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
    return child.returncode


def run_step(folder: Path, part: str, step: Step) -> None:
    file = result_file(folder, part, step)
    log = file.with_suffix(".log")
    tree, began = working_tree(), time.monotonic()
    Result(tree, UNFINISHED, notes=["it is running, or was interrupted"]).save(file)  # overwrite any stale result
    log.write_text("")
    try:
        if step.unmet_need:
            raise Missing(step.unmet_need)
        program = str(locate(step.program)) if step.program else ""
    except Missing as missing:
        Result(tree, SKIPPED, notes=[str(missing)]).save(file)
        return
    environment = {name: value for name, value in os.environ.items() if name not in NARROWING}
    environment |= {name: value.replace(PROGRAM, program) for name, value in step.variables.items()}
    status = 0
    if step.build:
        with one_at_a_time(folder / "build.lock"):  # builds share the generated C++
            status = run_logged([*MAKE, step.build], environment, log)
    if status == 0:
        status = run_logged([word.replace(PROGRAM, program) for word in step.command], environment, log)
    result = result_of(tree, status, time.monotonic() - began, log.read_text(errors="replace"))
    if step.left_out:
        result.notes.append(f"left out: {step.left_out}")
    if working_tree() != tree:
        result.tree += " and later"
        result.notes.append("the sources changed while it ran")
    result.save(file)
