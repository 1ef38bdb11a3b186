"""Decides which tests may run at the same time when several workers share a run (`pytest -n 2 --dist loadfile`).

Ordinary tests may overlap. A test marked `alone` or `figures` runs while no other test does, because its result depends
on how soon its threads and processes get a processor. The workers coordinate with two file locks, `door` and `room`,
which the kernel releases when their holder exits. Every test takes `door` while it waits for `room`. Ordinary tests
share `room`, and a test that runs alone takes it exclusively. Since that test holds `door` meanwhile, a stream of
ordinary tests cannot starve it.

Workers take one file at a time, since the fixtures of a file are expensive. In folders whose tests compute for long and
share nothing, they take one test at a time. That way no worker is left with a long file while the others idle.

This is a pytest plugin; `conftest.py` registers it.
"""

from __future__ import annotations

import fcntl
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from xdist.scheduler import LoadFileScheduling

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

    from xdist.workermanage import WorkerController

ONE_BY_ONE = ("tests/simulation/", "tests/model/")


def is_alone(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(name) for name in ("alone", "figures"))


def needs_the_wheel(item: pytest.Item) -> bool:
    return "distributions" in getattr(item, "fixturenames", ())


def in_order(items: list[pytest.Item]) -> list[pytest.Item]:
    """Sort by file: first those that need the wheel, whose build uses all processors; last those with `alone` tests."""
    wheel = {item.path for item in items if needs_the_wheel(item)}
    lonely = {item.path for item in items if is_alone(item)}
    return sorted(items, key=lambda item: (item.path in lonely, item.path not in wheel))


class Turns:
    """The two locks, as one worker sees them."""

    def __init__(self, folder: Path) -> None:
        self.door = (folder / "turns-door").open("wb")
        self.room = (folder / "turns-room").open("wb")

    @contextmanager
    def turn(self, alone: bool) -> Iterator[None]:
        """Hold `room`, shared or exclusively. Unlocks explicitly: a forked child may still have the descriptors."""
        fcntl.flock(self.door, fcntl.LOCK_EX)
        try:
            fcntl.flock(self.room, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        finally:
            fcntl.flock(self.door, fcntl.LOCK_UN)
        try:
            yield
        finally:
            fcntl.flock(self.room, fcntl.LOCK_UN)

    def close(self) -> None:
        self.door.close()
        self.room.close()


TURNS = pytest.StashKey[Turns]()


def shared_folder(config: pytest.Config, factory: pytest.TempPathFactory) -> Path:
    """The temporary folder that all workers of this run share. It contains their own folders."""
    folder = factory.getbasetemp()
    return folder.parent if hasattr(config, "workerinput") else folder


class Scheduling(LoadFileScheduling):
    """Decides whether a worker takes a whole file or a single test."""

    def _split_scope(self, nodeid: str) -> str:
        return nodeid if nodeid.startswith(ONE_BY_ONE) else super()._split_scope(nodeid)

    def remove_node(self, node: WorkerController) -> str | None:
        """Mark the test that crashed its worker as done, or xdist would give it to the next worker. Returns it."""
        for tests in self.assigned_work[node].values():
            for nodeid, completed in tests.items():
                if not completed:
                    tests[nodeid] = True
                    super().remove_node(node)
                    return nodeid
        return super().remove_node(node)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> Scheduling:
    return Scheduling(config, log)


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.stash[TURNS] = Turns(Path(config.option.basetemp).parent)


def pytest_unconfigure(config: pytest.Config) -> None:
    if (turns := config.stash.get(TURNS, None)) is not None:
        turns.close()


@pytest.hookimpl(trylast=True)  # others may add marks
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = in_order(items)


def turn(config: pytest.Config, alone: bool) -> AbstractContextManager[None]:
    """A run without workers has no other test to wait for."""
    turns = config.stash.get(TURNS, None)
    return nullcontext() if turns is None else turns.turn(alone)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """Wait for the test's turn before its timeout starts."""
    with turn(item.config, is_alone(item)):
        return (yield)


@contextmanager
def one_at_a_time(path: Path) -> Iterator[None]:
    with path.open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
