"""The base class of workloads, and the check that several of them share."""

import collections

from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.findings import violation
from tests.virtual_time.driver.world import SECOND

WITH_ONE_GROUP = ("open", "engine")
WITH_SEVERAL_GROUPS = ("groups", "served")


class Workload:
    """One instance serves all clients of a run, so it can compare what they have seen."""

    deployments = WITH_ONE_GROUP + WITH_SEVERAL_GROUPS
    needs_thread = False  # true if `step` blocks, so that tasks cannot run it

    def __init__(self, cluster) -> None:
        self.cluster = cluster

    def prepare(self, machine) -> None:
        """Called in each process that has just opened its store."""

    async def step(self, client) -> None:
        """Make one call, or a few."""

    def check(self, api) -> None:
        """Called on a member after the clients have ended."""


def split_tokens(value: bytes) -> list[bytes]:
    return [token + b";" for token in value.split(b";")[:-1]]


def check_effects(subject: str, calls: dict[bytes, Call], stored_tokens: list[bytes]) -> None:
    """Check that each write took effect as often as its outcome says. `calls` maps each token to its write."""
    occurrences = collections.Counter(stored_tokens)
    for token, call in calls.items():
        details = f"{token.strip()} began at {(call.began or 0) / SECOND:.3f} s, with the error {call.error!r}"
        if occurrences[token] > 1:
            violation("a write took effect twice", details, subject=subject)
        elif call.status == "ok" and not occurrences[token]:
            violation("an acknowledged write is lost", details, subject=subject)
        elif call.status == "fail" and occurrences[token]:
            violation("a refused write took effect", details, subject=subject)
