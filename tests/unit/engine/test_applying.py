"""Tests the apply thread for Python state machines, using a fake host."""

import hashlib
import pickle
from unittest import mock

import pytest

from tenure._core.applied_index import AppliedIndex
from tenure._host.python.machine_edge import DUMP, ENTRIES, RESTORE
from tenure.config import Config
from tenure.engine._machines import apply_thread
from tenure.engine._machines.apply_thread import ApplyPump, Parts
from tenure.engine._machines.guarded_machine import GuardedMachine
from tenure.engine._machines.rollbacks import Rollbacks
from tenure.engine._machines.snapshots import SnapshotTaker
from tenure.engine._machines.starting_state import Start
from tenure.engine._runtime.lifecycle import Lifecycle
from tenure.engine._runtime.outcome import Code
from tenure.errors import InvalidArgument, Refused
from tenure.machine import CheckedMachine, Command, refusal_from_bytes, refusal_to_bytes

from .fake_core import FakeCore


class FakeEdge:
    """A fake host that returns the given work items and records calls."""

    def __init__(self, lifecycle, *work):
        self.lifecycle, self.work, self.told = lifecycle, list(work), []

    def next_work(self, deadline_ns, enough):
        self.lifecycle.stopped = len(self.work) <= 1
        return self.work.pop(0) if self.work else None

    def pieces(self, index, term):
        return iter([b"%d of term %d" % (index, term)])

    def begin_call(self, index, limit_ns):
        pass

    def end_call(self):
        pass

    def went_wrong(self, index, is_from_environment, wants_dump):
        self.told.append(("went_wrong", index))

    def dumped(self, index, pieces, awaits_check=False):
        self.told.append(("dumped", index, pieces))

    def __getattr__(self, name):
        return lambda *arguments: self.told.append((name, *arguments))


class Machine:
    """Replies with `=data`, or with `answer(batch)` if given."""

    def __init__(self, answer=None):
        self.batches = []
        self.answer = answer or (lambda batch: [b"=" + command.data for command in batch])

    def apply(self, batch):
        self.batches.append(list(batch))
        return self.answer(batch)


class Dumped(Machine):
    max_batch = 3
    held = b"at first"

    def snapshot(self):
        return [self.held]

    def restore(self, pieces):
        self.held = b"".join(pieces)


def run(machine, *work, applied=0):
    """Process `work` and return the calls made to the host."""
    lifecycle = Lifecycle(FakeCore(), 1.0)
    edge = FakeEdge(lifecycle, *work)
    checked = CheckedMachine(machine)
    guard = GuardedMachine(machine, applied, applied=AppliedIndex(), lifecycle=lifecycle, config=Config(), member=1)
    parts = Parts(
        edge,
        lifecycle,
        checked,
        guard,
        start=Start(applied, [b"the", b" first"]),
        history=mock.Mock(),
        rollbacks=Rollbacks(checked, lambda *_: None, member=1, skip_up_to=0),
        snapshots=SnapshotTaker(edge, checked, Config(), member=1),
        config=Config(),
        member=1,
    )
    ApplyPump(parts).run()
    lifecycle.close(graceful=False)
    return edge.told


def entries(first, *commands):
    return ENTRIES, [(index, 1, 0, data) for index, data in enumerate(commands, first)]


def test_commands_are_applied_one_by_one_and_answered_in_order():
    machine = Machine()
    told = run(machine, entries(1, None, b"a", b"b"), entries(4, b"c"))
    assert machine.batches == [[Command(2, 1, b"a")], [Command(3, 1, b"b")], [Command(4, 1, b"c")]]
    assert told == [("applied", 3, [None, b"=a", b"=b"]), ("applied", 4, [b"=c"])]


def test_commands_are_batched_up_to_max_batch():
    machine = Dumped()
    told = run(machine, entries(1, b"a", None, b"b", b"c", b"d"))
    assert [[command.index for command in batch] for batch in machine.batches] == [[1, 3, 4], [5]]
    assert told == [("applied", 5, [b"=a", None, b"=b", b"=c", b"=d"])]


def test_internal_raft_entries_are_not_passed_to_the_machine():
    machine = Machine()
    told = run(machine, (ENTRIES, [(1, 1, 0, None), (2, 1, 1, b"a change of the members"), (3, 1, 3, b"a mark")]))
    assert machine.batches == []
    assert told == [("applied", 3, [None, None, None])]


def raising(error):
    def answer(batch):
        raise error

    return answer


@pytest.mark.parametrize(
    "answer",
    [
        raising(ZeroDivisionError()),
        raising(SystemExit()),
        raising(KeyboardInterrupt()),
        lambda batch: [],
        lambda batch: [None, None],
        lambda batch: None,
        lambda batch: b"x",
    ],
    ids=["raises", "exits", "interrupts", "too few", "too many", "nothing", "no list"],
)
def test_failing_command_is_reported_after_earlier_commands_complete(caplog, answer):
    machine = Machine(lambda batch: answer(batch) if batch[0].data == b"!" else [b"ok"])
    told = run(machine, entries(2, b"a", None, b"!", b"b"))
    assert told == [("applied", 3, [b"ok", None]), ("went_wrong", 4)]
    assert "Machine raised an exception for the command at index 4" in caplog.text
    assert len(machine.batches) == 2, "nothing is applied after a failure"


def test_failure_of_the_first_command_is_reported():
    assert run(Machine(raising(KeyError("x"))), entries(2, b"!")) == [("went_wrong", 2)]


def test_failed_batch_is_retried_one_command_at_a_time():
    machine = Dumped(lambda batch: [1 / 0 if command.data == b"!" else None for command in batch])
    told = run(machine, entries(1, b"a", b"!", b"b"), (RESTORE, (0, 0, False)), entries(1, b"a", b"!", b"b"))
    assert told == [("went_wrong", 0), ("applied", 0, []), ("applied", 1, [None]), ("went_wrong", 2)]


@pytest.mark.parametrize(
    "answer", [raising(Refused("no", why="because")), lambda batch: [Refused("no", why="because")]]
)
def test_refusal_is_returned_as_the_command_result(answer):
    ((_, index, (answer,)),) = run(Machine(answer), entries(7, b"a"))
    assert index == 7
    refusal = refusal_from_bytes(*answer)
    assert (type(refusal), str(refusal), refusal.details) == (Refused, "no", {"why": "because"})


def test_non_json_refusal_details_are_converted_to_strings():
    assert refusal_from_bytes(refusal_to_bytes(Refused("no", of={1}))).details == {"of": "{1}"}


class Unprintable:
    def __str__(self):
        raise RuntimeError("no text")


def nested(depth):
    value = []
    for _ in range(depth):
        value = [value]
    return value


CYCLE = []
CYCLE.append(CYCLE)


@pytest.mark.parametrize(
    ("detail", "text"),
    [
        ({b"hat": 1}, "{b'hat': 1}"),
        ({(1, 2): 3}, "{(1, 2): 3}"),
        (CYCLE, "[[...]]"),
        (Unprintable(), "<Unprintable>"),
        (10**5000, "<int>"),
    ],
    ids=["bytes as keys", "tuples as keys", "a cycle", "no text", "too many digits"],
)
def test_unserializable_detail_does_not_affect_other_details(detail, text):
    ((_, _, (answer,)),) = run(Machine(raising(Refused("no", odd=detail, left=[1]))), entries(7, b"a"))
    assert refusal_from_bytes(*answer).details == {"odd": text, "left": [1]}


@pytest.mark.long
def test_unprintable_refusal_can_still_be_serialized():
    class Bare(Unprintable, Refused):
        def __init__(self):
            pass

    refusal = refusal_from_bytes(refusal_to_bytes(Bare()))
    assert (str(refusal), refusal.details) == ("<Bare>", {})
    assert refusal_from_bytes(refusal_to_bytes(Refused("no", deep=nested(1_000_000)))).details == {"deep": "<list>"}


def test_snapshot_is_taken_at_the_last_applied_index():
    assert run(Dumped(), entries(1, b"a", b"b"), (DUMP, None)) == [
        ("applied", 2, [b"=a", b"=b"]),
        ("dumped", 2, [b"at first"]),
    ]


@pytest.mark.parametrize("wrong", [lambda: 1 / 0, lambda: None, lambda: "text", lambda: ["text"], lambda: bytearray(3)])
def test_failed_snapshot_is_logged_and_reported_as_none(caplog, wrong):
    machine = Dumped()
    machine.snapshot = wrong
    assert run(machine, (DUMP, None), applied=5) == [("dumped", 5, None)]
    assert "could not take a snapshot" in caplog.text


def test_snapshot_may_return_plain_bytes():
    machine = Dumped()
    machine.snapshot = lambda: b"all"
    assert run(machine, (DUMP, None)) == [("dumped", 0, [b"all"])]


def test_failed_batch_stops_the_member_if_the_machine_cannot_roll_back(caplog):
    class Batched(Machine):
        max_batch = 3

    machine = Batched(lambda batch: [1 / 0 if command.data == b"!" else None for command in batch])
    told = run(machine, entries(1, b"a", b"b", b"c", b"d", b"!"))
    assert told == [("applied", 3, [None] * 3), ("fail", Code.STATE_MACHINE_BATCH)]
    assert "one of the commands at index 4 to 5" in caplog.text


@pytest.mark.parametrize("pieces", [[], [b""], [b"a,b"]])
def test_single_chunk_snapshot_can_be_restored_as_bytes(pieces):
    got = []
    machine = Dumped()
    machine.restore = got.append
    CheckedMachine(machine).restore(iter(pieces))
    (data,) = got
    whole = b"".join(pieces)
    assert isinstance(data, bytes)
    assert data == whole
    assert data.split(b",") == whole.split(b",")
    assert pickle.loads(pickle.dumps(bytes(data))) == whole
    assert list(data) == pieces, "and for pieces, which are read once"
    assert list(data) == []


def test_restore_can_call_next_regardless_of_chunk_count():
    seen = []

    class Headed(Dumped):
        def restore(self, pieces):
            seen.append(next(pieces))
            seen.extend(pieces)

    for pieces in ([b"a"], [b"a", b"b"], [b"a", b"b", b"c"]):
        seen.clear()
        CheckedMachine(Headed()).restore(iter(pieces))
        assert seen == pieces


def test_restore_loads_the_requested_snapshot_or_the_initial_state(monkeypatch):
    slept = []
    monkeypatch.setattr(apply_thread.time, "sleep", slept.append)
    machine = Dumped()
    assert run(machine, (RESTORE, (9, 2, False))) == [("applied", 9, [])]
    assert machine.held == b"9 of term 2"
    assert slept == []
    assert run(machine, (RESTORE, (0, 0, True))) == [("applied", 0, [])]
    assert machine.held == b"the first"
    assert slept == [apply_thread.READER_GRACE_S], "a reader that passed the fence before has time to read"


def test_failed_restore_stops_the_member(caplog):
    machine = Dumped()
    machine.restore = lambda pieces: 1 / 0
    assert run(machine, (RESTORE, (9, 2, False)), entries(10, b"a")) == [("fail", Code.STATE_MACHINE_RESTORE)]
    assert "could not be restored" in caplog.text


class Hashed(Machine):
    seen = 0

    def state_hash(self):
        self.seen = sum(len(batch) for batch in self.batches)
        return self.seen.to_bytes(8, "little")


def test_state_is_hashed_at_the_same_indexes_regardless_of_batching():
    every = apply_thread.HASH_INTERVAL_ENTRIES
    commands = [b"x"] * (2 * every + 5)
    hashed = set()
    for size in (1000, every, 3 * every):
        batches = [entries(1 + at, *commands[at : at + size]) for at in range(0, len(commands), size)]
        hashed.add(tuple(told for told in run(Hashed(), *batches) if told[0] == "hashed"))
    assert hashed == {(("hashed", every, every), ("hashed", 2 * every, 2 * every))}


def test_state_is_hashed_once_when_idle():
    told = run(Hashed(), entries(1, b"a"), None, None, None)
    assert told == [("applied", 1, [b"=a"]), ("hashed", 1, 1)]


def test_process_dependent_state_hash_is_ignored(caplog):
    machine = Hashed()
    machine.state_hash = lambda: hash("a")
    assert run(machine, entries(1, b"a"), None, entries(2, b"b"), None) == [
        ("applied", 1, [b"=a"]),
        ("applied", 2, [b"=b"]),
    ]
    assert "differs from process to process" in caplog.text


def test_long_state_hash_is_truncated_to_8_bytes():
    machine = Hashed()
    machine.state_hash = hashlib.sha256(b"a").digest
    ((_, _, said),) = [told for told in run(machine, entries(1, b"a"), None, None) if told[0] == "hashed"]
    assert said == int.from_bytes(hashlib.sha256(b"a").digest()[:8], "little")


@pytest.mark.parametrize(
    ("has", "why"),
    [
        ({}, "no method apply"),
        ({"apply": max, "max_batch": "2"}, "must be a whole number"),
        ({"apply": max, "max_batch": 0}, "must be a whole number"),
    ],
)
def test_invalid_state_machine_is_rejected_with_the_reason(has, why):
    with pytest.raises(InvalidArgument, match=why) as caught:
        CheckedMachine(type("Odd", (), has)())
    assert caught.value.details["field"] == "state_machine"
