"""State that commands store in class attributes or module globals."""

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE

from tenure.errors import CommandFailed
from tenure.replicated import Replicated, _class_attributes

PROGRAM = """
import collections, threading
import itertools

numbers, drawn = itertools.count(), 0

class Ticket:
    issued = 0

class Counting:
    count = 0

class Bank(Counting):
    LIMIT = 500
    FEES = {"basic": 1}
    balances = {}
    tallies = collections.defaultdict(lambda: 0)
    lock = threading.Lock()

    @command
    def pay(self, name):
        self.balances[name] = self.balances.get(name, 0) + 1
        Counting.count += 1
        type(self).last = name
        self.same = self.balances
        assert name != "nobody"

    @command
    def issue(self):
        Ticket.issued += 1

    @command
    def tally(self):
        self.tallies["a"] += 1

    @command
    def number(self):
        return next(numbers) + 1

    @command
    def draw(self):
        global drawn
        drawn += 1
        return drawn
"""


@pytest.fixture
def load(deploy):
    return lambda *changes: deploy(PROGRAM, *changes)


def state(bank):
    return dict(bank.balances), bank.count, getattr(bank, "last", None), bank.LIMIT, bank.FEES["basic"]


@pytest.mark.parametrize("stop", ["close", "snapshot", "kill"])
@pytest.mark.parametrize("is_new_process", [False, True])
def test_modified_attributes_persist_and_constants_come_from_new_code(load, tmp_path, caplog, stop, is_new_process):
    cls = load().Bank
    member = Replicated(cls, tmp_path, config=STABLE)
    member.call(cls.pay, "ann")
    if stop == "snapshot":
        member.engine.take_snapshot()
    member.call(cls.pay, "bob")
    member.close(graceful=stop == "close")
    if is_new_process:
        cls = load(("500", "900"), ('"basic": 1', '"basic": 2'), ("Bank", "Renamed"), ("Counting", "Mixin")).Renamed
    with Replicated(cls, tmp_path, config=STABLE) as member:
        assert member.read(state) == ({"ann": 1, "bob": 1}, 2, "bob", *((900, 2) if is_new_process else (500, 1)))
        assert member.read(lambda bank: bank.same is cls.balances)
    assert "has changed, but" not in caplog.text
    assert "LIMIT" not in caplog.text


def test_rollback_restores_class_attributes(load, tmp_path):
    cls = load().Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        for expected in (({}, 0, None), ({"ann": 1}, 1, "ann"), ({"ann": 2}, 2, "ann")):
            with pytest.raises(CommandFailed):
                member.call(cls.pay, "nobody")
            assert member.read(state)[:3] == expected
            member.engine.take_snapshot()
            member.call(cls.pay, "ann")


def test_constant_set_outside_commands_is_not_persisted(load, tmp_path):
    cls = load().Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        cls.LIMIT = 7
        with pytest.raises(CommandFailed):
            member.call(cls.pay, "nobody")
        member.engine.take_snapshot()
        assert cls.LIMIT == 7
    with Replicated(load().Bank, tmp_path, config=STABLE) as member:
        assert member.read(lambda bank: bank.LIMIT) == 500


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("issue", "Ticket.issued has changed, but only Bank"),
        ("tally", "Bank.tallies has changed, but it cannot be pickled"),
    ],
)
def test_state_missing_from_snapshots_is_reported_and_survives_close(load, tmp_path, caplog, method, message):
    for runs in (1, 2):
        module = load()
        with Replicated(module.Bank, tmp_path, config=STABLE) as member:
            member.call(getattr(module.Bank, method))
        assert module.Ticket.issued + module.Bank.tallies["a"] == runs
        assert caplog.text.count(message) == runs


@pytest.mark.parametrize(("method", "name"), [("number", "numbers"), ("draw", "drawn")])
def test_global_counter_is_reported_and_survives_close(load, tmp_path, caplog, method, name):
    for runs in (1, 2):
        cls = load().Bank
        with Replicated(cls, tmp_path, config=STABLE) as member:
            assert member.call(getattr(cls, method)) == runs
        assert caplog.text.count(f"the global service.{name} has changed") == runs


def test_changing_a_class_attribute_shared_by_several_members_is_logged(load, caplog):
    cls = load().Bank
    with LocalCluster(3, machine=cls) as cluster:
        cluster.replicas[1].call(cls.pay, "ann")
        cluster.engines[1].take_snapshot()
        assert "member 1: the class attribute Bank.balances has changed, but several members" in caplog.text
        assert "LIMIT" not in caplog.text


MEMO = ("class Ticket:", "memo = {}\nclass Ticket:")


def test_modified_global_container_logs_a_warning_and_survives_close(load, tmp_path, caplog):
    for runs in (1, 2):
        module = load(MEMO, ("Ticket.issued += 1", "memo[len(memo)] = 1"))
        with Replicated(module.Bank, tmp_path, config=STABLE) as member:
            member.call(module.Bank.issue)
        assert len(module.memo) == runs
    levels = [one.levelname for one in caplog.records if "global service.memo has changed" in one.message]
    assert levels == ["WARNING"] * 2, "it may be a cache"


def test_unmodified_global_container_does_not_prevent_snapshot_on_close(load, tmp_path):
    cls = load(MEMO, ("Ticket.issued += 1", "memo.get(1)")).Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(cls.issue)
    assert list(tmp_path.glob("closed-*"))


@pytest.mark.parametrize("table", ["{0: 0}", "[0]"])
def test_container_change_is_detected_even_if_its_length_is_unchanged(load, tmp_path, caplog, table):
    for runs in (1, 2):
        module = load(("issued = 0", f"issued = {table}"), ("issued += 1", "issued[0] += 1"))
        with Replicated(module.Bank, tmp_path, config=STABLE) as member:
            member.call(module.Bank.issue)
        assert module.Ticket.issued[0] == runs
        assert caplog.text.count("Ticket.issued has changed") == runs


@pytest.mark.parametrize("name", ["FREE", "self.FREE"])
def test_stored_sentinel_keeps_its_identity_after_restart(load, tmp_path, caplog, name):
    definition = ("import itertools", "import itertools; FREE = object()")
    if name != "FREE":
        definition = ("LIMIT = 500", "FREE = object()")
    use = ("Ticket.issued += 1", f"return vars(self).setdefault('seat', {name}) is {name}")
    cls = load(definition, use).Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(cls.pay, "ann")
    for _ in range(2):
        cls = load(definition, use).Bank
        with Replicated(cls, tmp_path, config=STABLE) as member:
            assert member.call(cls.issue)
            member.engine.take_snapshot()
    assert "no longer be identical" not in caplog.text


def test_copy_of_a_sentinel_is_reported(load, tmp_path, caplog):
    definition = ("import itertools", "import itertools; FREE = object()")
    cls = load(definition, ("Ticket.issued += 1", "self.seats = [FREE, object()]")).Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(cls.issue)
    assert caplog.text.count("no longer be identical to FREE") == 1


def advice(caplog, what):
    return [one.message for one in caplog.records if what in one.message]


@pytest.mark.parametrize("occasion", ["snapshot", "rollback", "close"])
@pytest.mark.usefixtures("without_checkpoints")
def test_class_attribute_that_becomes_state_is_logged_once_per_start(load, tmp_path, caplog, occasion):
    cls = load().Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        for _ in range(2):
            member.call(cls.pay, "ann")
            if occasion == "snapshot":
                member.engine.take_snapshot()
            if occasion == "rollback":
                with pytest.raises(CommandFailed):
                    member.call(cls.pay, "nobody")
        assert bool(advice(caplog, "Bank.balances")) is (occasion != "close")
    (message,) = advice(caplog, "Bank.balances")
    assert 'new code no longer changes it. If no command changes it, make it local: @local("balances")' in message
    assert message.endswith("If commands do change it, no action is needed")
    assert "__init__" not in message
    with Replicated(load().Bank, tmp_path, config=STABLE):
        assert advice(caplog, "Bank.balances") == [message] * 2, "a restore says so, too"


def test_class_attribute_that_is_slow_to_compare_is_logged_once(load, tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(_class_attributes, "SLOW_COMPARISON_S", 0)
    cls = load(("class Bank", "@local('LIMIT')\nclass Bank")).Bank
    with Replicated(cls, tmp_path, config=STABLE) as member:
        for _ in range(2):
            member.call(cls.issue)
            member.engine.take_snapshot()
    (message,) = advice(caplog, "Bank.FEES takes")
    assert '@local("FEES")' in message
    assert not advice(caplog, "LIMIT")


ORDERS = """
import attrs, dataclasses, functools, itertools, pydantic

numbers = itertools.count(1)
draw = itertools.count(1).__next__

def new_id():
    return next(numbers)

ORDER

class Shop:
    @command
    def order(self):
        return Order().id
"""
FIELDS = {
    "dataclass": "@dataclasses.dataclass\nclass Order:\n    id: int = dataclasses.field(default_factory=MAKE)",
    "attrs": "@attrs.define\nclass Order:\n    id: int = attrs.Factory(MAKE)",
    "pydantic": "class Order(pydantic.BaseModel):\n    id: int = pydantic.Field(default_factory=MAKE)",
}
FACTORIES = [
    "itertools.count(1).__next__",
    "functools.partial(next, itertools.count(1))",
    "(lambda own: lambda: next(own))(itertools.count(1))",
    "lambda: new_id()",
    "lambda: draw()",
]


@pytest.mark.parametrize("factory", FACTORIES)
@pytest.mark.parametrize("library", FIELDS)
def test_counter_in_a_default_factory_is_reported_and_survives_close(deploy, tmp_path, caplog, library, factory):
    for runs in (1, 2):
        cls = deploy(ORDERS, ("ORDER", FIELDS[library]), ("MAKE", factory)).Shop
        with Replicated(cls, tmp_path, config=STABLE) as member:
            assert member.call(cls.order) == runs
        assert caplog.text.count("has changed, but only Shop") == runs
    assert "counter used by the field Order.id" in caplog.text or "the global service." in caplog.text
