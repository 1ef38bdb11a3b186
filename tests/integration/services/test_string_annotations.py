"""Programs that import `annotations` from `__future__`, and so have only strings as annotations."""

from __future__ import annotations

import queue
from dataclasses import dataclass, field

from tests.harness.waiting import HANG_S

import tenure


@dataclass
class Limits:
    burst: int = 1


@dataclass
class Plan:
    limits: Limits = field(default_factory=Limits)
    seats: dict[int, str] = field(default_factory=dict)


def test_services_resolve_annotations_that_are_strings():
    with tenure.open("memory://") as store:
        store.json["plan/limits"] = {"burst": 5}
        assert store.settings("plan/", Plan).limits == Limits(5)

        plans = store.records("plans/", Plan)
        plans["basic"] = Plan(Limits(2), {1: "ann"})
        assert plans["basic"] == Plan(Limits(2), {1: "ann"})

        @store.cached(ttl=HANG_S)
        def seats() -> dict[int, str]:
            return {1: "ann"}

        assert seats() == seats() == {1: "ann"}
        runs = queue.Queue()

        @store.every(0.1, name="report")
        def report(run: tenure.Run | None = None) -> None:
            runs.put(run)

        assert isinstance(runs.get(timeout=HANG_S), tenure.Run)
