"""Chooses the cases of a search, and runs them in one or more simulations."""

import dataclasses
import fnmatch
import queue
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.virtual_time.cases import Case, Result
from tests.virtual_time.simulation import Simulation

FULL_SEED_COUNT = 2000  # for each of the searches that take seeds
# In these searches, consecutive seeds go through all cases, so fewer are enough.
CYCLIC_SEARCHES, CYCLIC_SEED_COUNT = ("bystanders", "commits"), 300


def run_cases(simulations: Sequence[Simulation], cases: Iterable[Case]) -> Iterator[Result]:
    """Yield the results in the order of the cases."""
    idle = queue.SimpleQueue()
    for simulation in simulations:
        idle.put(simulation)

    def run(case: Case) -> Result:
        simulation = idle.get()
        try:
            return simulation.run(case)
        finally:
            idle.put(simulation)

    with ThreadPoolExecutor(len(simulations)) as threads:
        yield from threads.map(run, cases)


def choose_steps(count: int, sample: int | None) -> Sequence[int]:
    """Return the steps from 1 to `count`, or the middles of `sample` equal parts of them."""
    if sample is None or count <= sample:
        return range(1, count + 1)
    return [1 + (2 * part + 1) * count // (2 * sample) for part in range(sample)]


def run_series(simulations: Sequence[Simulation], series: Case, sample: int | None = None) -> Iterator[Result]:
    """Run a procedure once without its fault, to count the steps, and then once with the fault at each step."""
    counting = simulations[0].run(series)
    yield counting
    steps = choose_steps(counting.steps, sample)
    yield from run_cases(simulations, [dataclasses.replace(series, step=step) for step in steps])


def run_steps(
    simulations: Sequence[Simulation], template: Case, pattern: str, sample: int | None = None
) -> Iterator[Result]:
    """Run the cases that match "PROCEDURE[/FAULT[/STEP]]". The two names may contain wildcards."""
    procedure, _, rest = pattern.partition("/")
    fault, _, step = rest.partition("/")
    names = fnmatch.filter(simulations[0].list_series(), f"{procedure}/{fault or '*'}")
    if not names:
        raise SystemExit(f"no procedure and fault match {pattern}; `steps --list` shows them")
    for name in names:
        series = dataclasses.replace(template, series=name)
        if step:
            yield simulations[0].run(dataclasses.replace(series, step=int(step)))
        else:
            yield from run_series(simulations, series, sample)
