"""`setup.py` translates at most TENURE_JOBS modules at a time, however long each takes."""

from __future__ import annotations

import subprocess
import sys

import pytest
from tests.harness.compiled_sources import ROOT

# The modules are stand-ins that sleep, since real ones would need minutes to show this. Every wait of the build ends at
# once, as if the machine were endlessly slow.
PROGRAM = """
import multiprocessing, os, runpy, sys, time, types

jobs, killed = map(int, sys.argv[1:])
fork = multiprocessing.get_context("fork")
translate = runpy.run_path("setup.py")["translate_sharing"]
translate.__globals__["read_common"] = lambda work, context, known: set.intersection(*(one.cimports for one in work))
now, most, done, free = fork.Value("i"), fork.Value("i"), fork.Value("i"), fork.Semaphore(jobs - 1)

give_up = time.monotonic() + 60

def module(number):
    def run(context):
        if number == killed:
            os.kill(os.getpid(), 9)
        with now:
            now.value += 1
            most.value = max(most.value, now.value)
        while most.value < min(jobs, 2) and time.monotonic() < give_up:
            time.sleep(0.01)
        time.sleep(0.1)
        with now:
            now.value -= 1
            done.value += 1
    return types.SimpleNamespace(run=run, cimports={f"{parts}:{number % parts}" for parts in (2, 4, 8)})

cores = types.SimpleNamespace(acquire=lambda timeout=None: free.acquire(timeout=timeout and 0), release=free.release)
try:
    translate([module(number) for number in range(16)], None, set(), cores)
finally:
    print(most.value, done.value, free.get_value())
"""


def build(jobs, killed=-1):
    """The exit status, the most translations at once, how many were finished, and the free cores at the end."""
    command = [sys.executable, "-c", PROGRAM, str(jobs), str(killed)]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    return done.returncode, *map(int, done.stdout.split())


@pytest.mark.parametrize("jobs", [1, 2, 3])
def test_it_uses_its_jobs_and_no_more(jobs):
    status, most, finished, free = build(jobs)
    assert (status, finished, free) == (0, 16, jobs - 1)
    assert min(jobs, 2) <= most <= jobs


def test_a_killed_process_fails_the_build_instead_of_hanging_it():
    status, most, finished, _ = build(2, killed=3)
    assert (status, finished) == (1, 15)
    assert most <= 2
