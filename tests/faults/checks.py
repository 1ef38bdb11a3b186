"""Checks the history that a cluster's clients have recorded."""

import os
import subprocess
import time
from dataclasses import replace
lazy from pathlib import Path

from tests.harness.processes import PACKAGES, TENURE
from tests.harness.waiting import HANG_S
lazy from tests.faults.clients import Book
lazy from tests.harness.process_cluster import ProcessCluster

from tenure.sim.linearizability import Verdict, check
lazy from tenure.sim.history import Operation

READS_AT_ONCE = 200


def read_all(cluster: ProcessCluster, book: Book) -> None:
    """Read every key in the history from the leader: the first with ReadIndex, the rest with lease reads."""
    keys = sorted({operation.key for operation in book.operations})
    for key in keys[:1]:
        book.insist(cluster, "judge", "get", key, mode="read_index")
    with cluster.connect(cluster.leader_id()) as connection:
        for begin in range(1, len(keys), READS_AT_ONCE):
            some, call_ns = keys[begin : begin + READS_AT_ONCE], time.monotonic_ns()
            for key in some:
                connection.send(op="get", key=key)
            for key in some:
                if book.note("judge", "get", key, None, call_ns, connection.receive())["status"] != "ok":
                    book.insist(cluster, "judge", "get", key)


def check_cluster(cluster: ProcessCluster, book: Book) -> int:
    """Check that no acknowledged write was lost, the history is linearizable and the members converge.

    Returns the length of the history.
    """
    assert cluster.running() == sorted(cluster.members)
    read_all(cluster, book)
    cluster.converge()
    book.close()
    wrong = wrong_with(book.operations)
    assert wrong is None, f"{book.path}\n{wrong}"
    told = check_by_command(book.path)
    assert told.returncode == 0, told.stdout + told.stderr
    return len(book.operations)


def wrong_with(operations: list[Operation]) -> str | None:
    """Explain why the history is not linearizable. Returns None if it is.

    The message lists any rejected writes that appear to have taken effect.
    """
    report = check(operations)
    if report.verdict is Verdict.UNDECIDED:
        return f"undecided, for the keys {report.undecided_keys}"
    if report.violation is None:
        return None
    here = [one for one in operations if one.key == report.violation.key]
    refused = [one for one in here if one.status == "fail" and one.op != "get"]
    for suspects in [*([one] for one in refused), refused]:
        allowed = [replace(one, status="unknown") if one in suspects else one for one in here]
        if suspects and check(allowed).verdict is Verdict.LINEARIZABLE:
            names = "\n".join(map(str, suspects))
            return f"refused, which means never, and carried out all the same:\n{names}\n{report.violation.render()}"
    return report.violation.render()


def check_by_command(path: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*TENURE, "check-history", str(path)],
        env={**os.environ, "PYTHONPATH": str(PACKAGES)},
        capture_output=True,
        text=True,
        timeout=2 * HANG_S,
        check=False,
    )
