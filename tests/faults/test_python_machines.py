"""Members with a Python state machine are killed at random, while some commands raise exceptions.

States would diverge if the log did not record skipped commands, or if a machine could not roll back to a snapshot. If a
killed leader's decision to skip a command were lost, a name that was reported as failed would be present.
"""

import itertools
import random
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from tests.harness.member_connection import NoAnswerError
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

MACHINE = f"{Path(__file__).with_name('names_machine.py')}:Names"
BATCH = 20


def write(cluster: ProcessCluster, id: int, outcomes: dict[str | None, set[str]], over: threading.Event) -> None:
    """Propose names whenever the member is leader, and group them by error (None for success)."""
    numbers = itertools.count(1)
    while not over.wait(0.02):
        try:
            with cluster.connect(id) as connection:
                if connection.ask(op="status")["state"] != "leader":
                    continue
                names = [
                    f"{'!' if number % 157 == 0 else '-' if number % 10 == 0 else '+'}{id}/{number}"
                    for number in itertools.islice(numbers, BATCH)
                ]
                for name, error in zip(names, connection.ask(op="propose", commands=names)["out"], strict=True):
                    outcomes[error].add(name)
        except NoAnswerError:
            continue


@pytest.mark.long
def test_random_kills_keep_acknowledged_commands_and_discard_failed_ones(tmp_path, seed, long):
    source, over = random.Random(seed), threading.Event()
    outcomes: dict[str | None, set[str]] = defaultdict(set)

    def wait_for_more(outcome: str | None, count: int) -> None:
        goal = len(outcomes[outcome]) + count
        wait_until(lambda: len(outcomes[outcome]) >= goal, f"{count} commands end with {outcome}")

    with ProcessCluster(tmp_path, config=replace(FAILOVER, snapshot_every=300), machine=MACHINE) as cluster:
        with ThreadPoolExecutor(len(cluster.members)) as pool:
            writers = [pool.submit(write, cluster, id, outcomes, over) for id in cluster.members]
            try:
                for number in range(150 if long else 8):
                    wait_for_more("CommandFailed", 1)
                    wait_for_more(None, source.randrange(150))
                    victim = source.choice(cluster.members) if number % 2 else cluster.leader_id()
                    cluster.kill(victim)
                    wait_for_more(None, source.choice([0, 100]))
                    cluster.start(victim)
                wait_for_more(None, 100)
            finally:
                over.set()
        for writer in writers:
            writer.result()

        def held_by_all() -> list[str] | None:
            cluster.converge()
            first, *others = (cluster.ask(id, op="machine", attribute="names")["out"] for id in cluster.members)
            return first if all(one == first for one in others) else None

        names = wait_until(held_by_all, "all members hold the same")
        print({outcome: len(those) for outcome, those in outcomes.items()}, len(names))
        assert len(names) == len(set(names)), "something was applied twice"
        assert outcomes[None] <= set(names), "what was acknowledged is lost"
        assert not {name for name in names if name[0] != "+"}, "what the machine refused, or raised over, is there"
        counters = [cluster.status(id)["counters"] for id in cluster.members]
        assert all(one["snapshots"] or one["snapshot_index"] for one in counters)
