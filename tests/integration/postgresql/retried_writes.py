"""Searches for a write that takes effect twice, or although its error said that it had no effect.

    python -m tests.integration.postgresql.retried_writes --seed 1 --rounds 100

Workers write to a store in PostgreSQL. Most of them share a copy, and each write increments a key of its own. In each
round, a random choice of faults overlaps: a reply is lost, the server crashes, and the copy's holder is killed. At the
end, each key is compared with what its caller was told. The seed fixes the faults, but not their timing.
"""

import argparse
import contextlib
import itertools
import logging
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from tests.harness.postgresql_server import Server
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import Site
from tests.integration.sharing.workers import keepers

from tenure.errors import Conflict, OutcomeUnknown, Refused

ROOT = Path(__file__).parents[3]
SHARING_WORKERS = 3
TIMEOUTS_S = (0.3, HANG_S, HANG_S, HANG_S)
FAULT_CHANCE = 0.8
ALLOWED_COUNTS = {"done": {1}, "refused": {0}, "unknown": {0, 1}}


# ------------------------------------------------------------------------------------------------------------- a worker


def run(store, key, timeout_s):
    store.run(lambda transaction: transaction.increment(key), timeout=timeout_s)


def run_contended(store, key, timeout_s):
    store.run(lambda transaction: (transaction.increment("contended"), transaction.increment(key)), timeout=timeout_s)


def commit_once(store, key, timeout_s):
    with store.transaction(timeout=timeout_s) as transaction:
        transaction.increment(key)


def increment(store, key, timeout_s):
    store.increment(key, timeout=timeout_s)


def work(store, name, seed, stop_file):
    """Write until `stop_file` exists. Returns the outcome of each write by its key."""
    chance, outcomes = random.Random(f"{seed} {name}"), {}
    for number in itertools.count():
        if Path(stop_file).exists():
            break
        write = chance.choice([run, run_contended, commit_once, increment])
        key = f"writes/{name}/{number}/{write.__name__}"
        try:
            write(store, key, chance.choice(TIMEOUTS_S))
            outcomes[key] = "done"
        except Refused, Conflict:
            outcomes[key] = "refused"
        except OutcomeUnknown:
            outcomes[key] = "unknown"
    return outcomes


# ----------------------------------------------------------------------------------------------------------- the faults


def signal_holder(folder, number):
    for keeper in keepers(folder):
        with contextlib.suppress(ProcessLookupError):
            os.kill(keeper, number)


def disturb(chance, server, network, folder):
    """Inject one round of faults, and end them. Returns their names."""
    names = []
    if chance.random() < FAULT_CHANCE:
        names.append(fault := chance.choice(["deaf", "deaf", "deaf", "unheard", "lose", 0.2]))
        assert network.once(fault).wait(HANG_S), "the holder sends no statement"
        time.sleep(chance.uniform(0, 0.1))
    faults = {"crash": server.crash, "kill": lambda: signal_holder(folder, signal.SIGKILL)}
    for name in chance.sample(list(faults), len(faults)):
        if chance.random() < FAULT_CHANCE:
            names.append(name)
            faults[name]()
    network.hang_up()
    if "crash" in names:
        server.start()
    return names


def await_progress(store):
    """Wait until every sharing worker has got a write through."""

    def sizes():
        return [len(list(store.keys(f"writes/shared{number}/", timeout=HANG_S))) for number in range(SHARING_WORKERS)]

    before = sizes()
    wait_until(lambda: all(new > old + 1 for old, new in zip(before, sizes(), strict=True)), "the workers write again")


def search(seed, rounds):
    """Return a description of each violation, and how often each outcome and fault occurred."""
    chance, seen = random.Random(seed), Counter()
    with Server() as server, tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        site, stop_file = Site(server, stack), Path(scratch, "stop")
        observer, network = site.open(), site.network()
        workers = {
            f"shared{number}": site.worker(network, arguments="shared=True, keeper=True")
            for number in range(SHARING_WORKERS)
        }
        folder = Path(workers["shared0"].do("str(store._backend._link.directory.path)"))
        stack.callback(signal_holder, folder, signal.SIGTERM)  # otherwise it waits for more workers
        workers["alone"] = site.worker(own_network := site.network())
        for name, worker in workers.items():
            worker.do(f"import logging; logging.disable(); sys.path.insert(0, {str(ROOT)!r})")
            worker.do("from tests.integration.postgresql.retried_writes import work")
            worker.order(f"work(store, {name!r}, {seed}, {str(stop_file)!r})")
        try:
            for _ in range(rounds):
                await_progress(observer)
                own_network.once("unheard")
                seen.update(map(str, disturb(chance, server, network, folder)))
            await_progress(observer)
        finally:
            stop_file.touch()
        outcomes = {key: outcome for worker in workers.values() for key, outcome in worker.answer().items()}
        for worker in workers.values():  # so that no holder is started after the last one has been stopped
            worker.kill()
        counts = {key.decode(): int(value) for key, value in observer.items("writes/", timeout=HANG_S)}
    seen.update(outcomes.values())
    violations = [
        f"{key} was reported as {outcome}, and took effect {counts.get(key, 0)} times"
        for key, outcome in outcomes.items()
        if counts.get(key, 0) not in ALLOWED_COUNTS[outcome]
    ]
    return violations, seen


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=100)
    arguments = parser.parse_args()
    logging.disable()
    violations, seen = search(arguments.seed, arguments.rounds)
    print(*violations, f"{len(violations)} violations; {dict(seen)}", sep="\n")
    return bool(violations)


if __name__ == "__main__":
    sys.exit(main())
