"""An annotation may use a name that only a type checker imports."""

import queue
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure import Run as RenamedRun
from tenure.replicated import Replicated, command

if TYPE_CHECKING:
    from decimal import Decimal

    from tenure import Run


@dataclass
class Flags:
    size: int = 0


class Line:
    def __new__(cls, price: Decimal | None = None):
        return super().__new__(cls)


class Order:
    @command
    def add(self, price: Decimal) -> None:
        self.line = Line(price)


@pytest.fixture
def store():
    with tenure.open("memory://") as opened:
        yield opened


def test_cached_function_restores_keys_despite_an_undefined_annotation(store):
    calls = []

    @store.cached(ttl=HANG_S)
    def names(number: int, price: Decimal | None = None) -> dict[int, str]:
        calls.append(number)
        return {number: "hat"}

    assert [names(1), names(1)] == [{1: "hat"}, {1: "hat"}]
    assert calls == [1]


def test_job_gets_its_run_whether_or_not_the_annotation_is_defined(store):
    runs = queue.SimpleQueue()

    @store.every(0.1, name="undefined")
    def undefined(current: Run | None = None) -> None:
        runs.put(("undefined", type(current)))

    @store.every(0.1, name="renamed")
    def renamed(current: RenamedRun | None = None) -> None:
        runs.put(("renamed", type(current)))

    seen = {}
    while len(seen) < 2:
        seen.update([runs.get(timeout=HANG_S)])
    assert seen == {"undefined": tenure.Run, "renamed": tenure.Run}


def test_settings_callback_may_have_an_undefined_annotation(store):
    sizes = queue.SimpleQueue()

    @tenure.feed_of(store.settings("flags/", Flags)).on_change
    def report(before: Flags, after: Flags, price: Decimal | None = None) -> None:
        sizes.put(after.size)

    store.json["flags/size"] = 3
    assert sizes.get(timeout=HANG_S) == 3


def test_snapshot_accepts_a_class_whose_new_has_an_undefined_annotation(tmp_path):
    with Replicated(Order, tmp_path, config=STABLE) as order:
        order.call(Order.add, 1)
        order.engine.take_snapshot()
    with Replicated(Order, tmp_path, config=STABLE) as order:
        assert order.read(lambda state: type(state.line)) is Line
