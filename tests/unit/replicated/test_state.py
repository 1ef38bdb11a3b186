"""Tests `ReplicatedMachine` without an engine: initial values, snapshots and deduplication."""

import dataclasses
import itertools
import sys
import threading

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenure.errors import InvalidArgument, OutcomeUnknown, Refused
from tenure.machine import Command
from tenure.replicated import _answers, command
from tenure.replicated._answers import FORGOTTEN, AnswerTable
from tenure.replicated._commands import commands_of
from tenure.replicated._machine import CALL, COMMAND_HEADER, CallEncoder, ReplicatedMachine
from tenure.replicated._outcomes import decode_result

numbers = itertools.count(1)


class Thing:
    def __init__(self, **attributes):
        vars(self).update(attributes)

    @command
    def run(self, statement):
        exec(statement)


class Renamed(Thing):
    pass


def machine(cls=Thing, **attributes):
    return ReplicatedMachine(cls(**attributes))


def apply(data, *machines):
    return [one.apply([Command(next(numbers), 1, data)])[0] for one in machines]


def run(statement, *machines):
    return apply(
        COMMAND_HEADER.pack(CALL, 1, next(numbers), 0) + CallEncoder("run").encode((statement,), {}), *machines
    )


def restored(source, target):
    target.restore(source.snapshot())
    return target


def test_first_announced_initial_value_wins():
    one, two = machine(a=1), machine(a=2, b=3)
    announcements = [one.announcement(1), two.announcement(2), machine(a=4, b=5).announcement(3)]
    for announcement in announcements:
        apply(announcement, one, two)
    assert vars(one.owner) == vars(two.owner) == {"a": 1, "b": 3}
    assert len(two.announcement(2)) < len(announcements[1]), "known values do not travel again"


def test_snapshot_omits_unannounced_initial_values():
    old, one, two = machine(a=1), machine(a=1, b=2), machine(a=1, b=3)
    apply(old.announcement(1), old, one)
    restored(one, two)
    apply(machine(a=1, b=4).announcement(2), one, two)
    assert vars(one.owner) == vars(two.owner) == {"a": 1, "b": 4}


def test_declaring_an_attribute_later_does_not_reset_its_value():
    old, new = machine(a=1), machine(a=1, note=None)
    apply(old.announcement(1), old, new)
    run("self.note = 'kept'", old, new)
    members = [old, new, restored(new, machine(a=1, note=None))]
    apply(new.announcement(2), *members)
    assert [one.owner.note for one in members] == ["kept"] * 3


class Added:
    pass


def test_older_member_tolerates_a_new_attribute_of_an_unknown_class(monkeypatch):
    old, new = machine(a=1), machine(a=1, b=Added())
    apply(old.announcement(1), old, new)
    announcement = new.announcement(2)
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, __name__, None)
        apply(announcement, old)
        snapshot = old.snapshot()
        old.restore(snapshot)
    assert vars(old.owner) == {"a": 1}
    new.restore(snapshot)
    assert type(new.owner.b) is Added


def test_snapshot_preserves_shared_references_and_omits_the_class_name():
    thing = Thing(items=[])
    thing.same, thing.parents = thing.items, [thing]
    first, second = ReplicatedMachine(thing), machine(Renamed)
    apply(first.announcement(1), first, second)
    for one in (second, restored(first, machine(Renamed))):
        assert one.owner.same is one.owner.items
        assert one.owner.parents[0] is one.owner
    assert b"Thing" not in b"".join(first.snapshot())


def test_custom_state_hash_is_used_once_initial_values_are_agreed():
    class Hashed(Thing):
        def state_hash(self):
            return b"%8d" % self.a

    one, two = machine(Hashed, a=1), machine(Hashed, a=2)
    assert (one.state_hash(), machine().state_hash) == (two.state_hash(), None)
    apply(one.announcement(1), one, two)
    run("self.a += 1", two)
    assert (one.state_hash(), two.state_hash()) == (b"       1", b"       2")


def test_restore_undoes_added_and_deleted_attributes():
    one = machine(a=1)
    apply(one.announcement(1), one)
    snapshot = one.snapshot()
    run("self.b = 2; del self.a", one)
    one.restore(snapshot)
    assert vars(one.owner) == {"a": 1}


class Declined(Refused):
    pass


class Unreadable:
    def __reduce__(self):
        return int, ("no number",)


@dataclasses.dataclass(frozen=True)
class Frozen(Refused):
    left: int


@dataclasses.dataclass(frozen=True, slots=True)
class FrozenSlots(Refused):
    left: int


def refusal_of(expression):
    (answer,) = run(f"raise {expression}", machine())
    with pytest.raises(Refused) as caught:
        decode_result(answer)
    return caught.value


@pytest.mark.parametrize(
    ("expression", "cls"),
    [
        ("Declined('no', why=threading.Lock(), left=1)", Declined),
        ("Declined('no', why=Unreadable(), left=1)", Declined),
        ("type('Local', (Declined,), {})('no', left=1)", Refused),
    ],
)
def test_refusal_drops_only_its_unpicklable_parts(expression, cls):
    refusal = refusal_of(expression)
    assert (type(refusal), str(refusal), refusal.details["left"]) == (cls, "no", 1)


@pytest.mark.parametrize("cls", [Frozen, FrozenSlots])
def test_a_refusal_may_be_a_frozen_dataclass(cls):
    assert refusal_of(f"{cls.__name__}(left=1)") == cls(1)


def test_returned_refusal_is_not_raised():
    class Returning(Thing):
        def run(self, statement):
            return Declined(statement)

    (answer,) = run("no", machine(Returning))
    assert type(decode_result(answer)) is Declined


def test_unloadable_result_raises_outcome_unknown():
    with pytest.raises(OutcomeUnknown, match="took effect"):
        decode_result(b"\x80\x05cno_such_module\nName\n.")


@dataclasses.dataclass(slots=True)
class Slotted(Thing):
    count: int = 0


class Mapping(Thing, dict):
    pass


@pytest.mark.parametrize(
    ("make", "why"),
    [
        (Added, "has no commands"),
        (Slotted, "outside __dict__"),
        (Mapping, "outside __dict__"),
        (lambda: Thing(lock=threading.Lock()), r"Thing\.lock cannot be pickled"),
    ],
)
def test_unsupported_class_is_rejected(make, why):
    with pytest.raises(InvalidArgument, match=why):
        ReplicatedMachine(make())


async def awaiting(self):
    pass


def yielding(self):
    yield


@pytest.mark.parametrize("method", [awaiting, yielding, staticmethod(len), property(len)])
def test_command_decorator_accepts_only_plain_methods(method):
    with pytest.raises(InvalidArgument, match="not an ordinary method"):
        command(method)


def test_override_of_a_command_is_also_a_command():
    class Later(Thing):
        def run(self, statement, extra=1):
            pass

    assert [name for name, _, _ in commands_of(Later)["run"]] == ["self", "statement", "extra"]


@given(st.lists(st.tuples(st.sampled_from(["new", "copy", "copy", "restore"]), st.integers(0, 99)), max_size=80))
def test_answer_table_deduplicates_retries_within_its_size_limits(steps):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_answers, "MAX_SLOTS", 3)
        patch.setattr(_answers, "MAX_LARGE_BYTES", 700)
        table, requests, answers = AnswerTable(), [], {}
        for index, (step, choice) in enumerate(steps, 1):
            if step == "new":
                requests.append((choice % 6, index, index - 1))
                assert table.find(*requests[-1]) is None, "a fresh request runs"
            if step == "restore":
                data, table = table.dump(), AnswerTable()
                table.load(data)
            elif requests and (step == "copy" or choice % 4):
                request = requests[-1 if step == "new" else choice % len(requests)]
                found = table.find(*request)
                if found is None:
                    assert request not in answers
                    answers[request] = b"%d" % index * (1 if choice % 2 else 300)
                    table.add(*request[:2], index, answers[request])
                else:
                    assert found in (FORGOTTEN, answers.get(request))
            assert len(table._slots) <= 3
            assert sum(len(answer) for _, _, answer, _ in table._slots.values() if len(answer) > 256) <= 700
