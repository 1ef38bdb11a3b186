"""Declared exceptions are returned to the caller. Others roll the command back without stopping the group."""

import dataclasses
import json  # noqa: F401 - used through exec
import signal
import threading

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure.engine._machines import apply_thread, rollbacks
from tenure.errors import CommandFailed, InvalidArgument
from tenure.replicated import Replicated, command, workload
from tenure.sim import PROFILES, Simulation

from .stock import Short, Stock, left


@dataclasses.dataclass(frozen=True)
class FrozenError(Exception):
    code: int


class Alarming:
    def __reduce__(self):
        signal.raise_signal(signal.SIGUSR1)
        return int, ()


class Strict(Stock):
    @command(raises=(KeyError, Short))
    def take(self, article, n):
        if self.left[article] < n:
            raise Short(article, n - self.left[article])
        return self.add(article, -n)

    @command(raises=Exception)
    def run(self, statement):
        self.left["runs"] = self.left.get("runs", 0) + 1
        exec(statement)

    @command(raises=Exception)
    def unsendable(self):
        self.left["hat"] = "half"
        return threading.Lock()


class Overriding(Strict):
    def take(self, article, n):
        return super().take(article, n)


class Undeclared(Strict):
    @command
    def take(self, article, n):
        return super().take(article, n)


@pytest.fixture
def strict(tmp_path):
    with Replicated(Strict, tmp_path, config=STABLE) as member:
        yield member


def rollbacks_of(member):
    return member.engine.status().counters["raised_index"]


def test_declared_exception_reaches_the_caller_without_a_rollback(call):
    with LocalCluster(3, machine=Overriding) as cluster:
        for member in cluster.replicas.values():
            with pytest.raises(KeyError) as caught:
                call(member, Overriding.take, "coat", 1)
            assert caught.value.args == ("coat",)
            with pytest.raises(Short, match=r"^3 of hat are missing$") as caught:
                call(member, Overriding.take, "hat", 5)
            assert caught.value.missing == 3
        assert not any(map(rollbacks_of, cluster.replicas.values()))


@pytest.mark.parametrize(
    "statement",
    [
        "open('/no/such/file')",
        "b'\\xff'.decode()",
        "json.loads('{')",
        "self.missing",
        "import no_such_module",
        "raise ExceptionGroup('two', [KeyError(1), Short('hat', 2)])",
        "raise FrozenError(7)",
        "raise TimeoutError('its own')",
        "(error := ValueError()).add_note('a note'); raise error",
    ],
)
def test_declaring_the_exception_base_class_gives_plain_method_behavior(strict, statement):
    plain = Strict()
    with pytest.raises(Exception) as expected:
        plain.run(statement)
    with pytest.raises(expected.type) as caught:
        strict.call(Strict.run, statement)
    for describe in (type, str, repr, vars, lambda error: [getattr(error, name, 0) for name in ("errno", "name")]):
        assert describe(caught.value) == describe(expected.value)
    assert strict.read(left) == plain.left, "nothing is undone"


def test_unpicklable_exception_falls_back_to_its_base_class(strict):
    with pytest.raises(KeyError, match="unlocked") as caught:
        strict.call(Strict.run, "raise type('Local', (KeyError,), {})(threading.Lock())")
    assert caught.type is KeyError


@pytest.mark.parametrize(
    "arguments", [(Strict.run, "raise MemoryError"), (Strict.run, "self.run(statement)"), (Strict.unsendable,)]
)
def test_resource_errors_and_unpicklable_results_are_always_rolled_back(strict, arguments):
    with pytest.raises(CommandFailed, match="correct the command, its arguments or its result"):
        strict.call(*arguments)
    assert strict.read(left) == {"hat": 2}


@pytest.mark.parametrize("raises", [KeyboardInterrupt, MemoryError, "KeyError", [KeyError], (KeyError, KeyError())])
def test_only_ordinary_exceptions_can_be_declared(raises):
    with pytest.raises(InvalidArgument, match="raises: "):
        command(raises=raises)


@pytest.mark.parametrize(("first", "then"), [(Strict, Undeclared), (Undeclared, Strict)])
def test_changing_declared_exceptions_does_not_affect_replay(tmp_path, first, then):
    for cls in (first, then, first):
        member = Replicated(cls, tmp_path, config=STABLE)
        with pytest.raises(KeyError if cls is Strict else CommandFailed):
            member.call(cls.take, "coat", 1)
        assert member.call(cls.take, "hat", 0) == 2
        member.close(graceful=False)


def test_simulator_treats_declared_exceptions_as_results():
    calls = workload(Strict, lambda random, _: (Strict.take, random.choice(["hat", "coat"]), 1))
    assert Simulation(1, PROFILES["snapshots"], workload=calls).run(operations=200).ok


def test_undeclared_exception_error_suggests_declaring_it(three, call, monkeypatch):
    monkeypatch.setattr(apply_thread, "READER_GRACE_S", 3600)  # only custom state machines wait for this
    for member in three.replicas.values():
        with pytest.raises(CommandFailed, match=r"Stock.spoil raised KeyError: 'hat'\. .*@command\(raises=KeyError\)"):
            call(member, Stock.spoil)


def test_repeated_rollbacks_trigger_a_snapshot(stock, monkeypatch):
    monkeypatch.setattr(rollbacks, "MIN_REPLAY_S", 0)
    for _ in range(50):
        stock.call(Stock.add, "hat")
    index = stock.engine.applied_index
    for _ in range(2):
        assert not stock.engine.status().counters["snapshot_index"], "a single exception costs no snapshot"
        with pytest.raises(CommandFailed):
            stock.call(Stock.spoil)
    wait_until(lambda: stock.engine.status().counters["snapshot_index"] >= index)
    assert stock.read(left) == {"hat": 52}


def test_notice_names_the_command_that_causes_costly_rollbacks(stock, monkeypatch):
    monkeypatch.setattr(rollbacks, "WINDOW_S", 3600)
    monkeypatch.setattr(rollbacks, "NOTICE_SHARE", 0)
    for _ in range(2):
        assert not stock.engine.status().notices
        with pytest.raises(CommandFailed):
            stock.call(Stock.spoil)
    (notice,) = stock.engine.status().notices
    assert notice.code == "rollbacks"
    assert "Stock.spoil raised KeyError" in notice.message
    assert "hat" not in notice.message.replace("that", ""), "anyone who sees the status can read it"


def test_signal_handler_exception_during_pickling_propagates_unchanged(stock):
    def ring(number, frame):
        raise TimeoutError("the alarm")

    former = signal.signal(signal.SIGUSR1, ring)
    try:
        with pytest.raises(TimeoutError, match=r"^the alarm(\n|$)"):  # pickle adds notes
            stock.call(Stock.keep, Alarming())
    finally:
        signal.signal(signal.SIGUSR1, former)


def test_a_call_needs_no_read_after_a_rollback(stock, monkeypatch):
    """Such reads would wait out the next rollback, and their calls would then enter the log in one burst."""
    stock.call(Stock.add, "hat")
    with pytest.raises(CommandFailed):
        stock.call(Stock.spoil)
    monkeypatch.setattr(stock.coordinator, "read", None)
    assert stock.call(Stock.add, "hat") == 4
