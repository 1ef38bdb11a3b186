"""Class attributes marked with `@local`."""

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE

from tenure.engine._machines.fingerprint import ReachableCode
from tenure.errors import CommandFailed, InvalidArgument
from tenure.replicated import Replicated, local
from tenure.replicated._machine import ReplicatedMachine

PROGRAM = """
import dataclasses, functools

mails, pickled = [], []

def send_mail(number):
    mails.append(number)

@dataclasses.dataclass(frozen=True)
class Tax:
    per_cent: int

    @functools.cached_property
    def factor(self):
        return 100 + self.per_cent

class Database:
    queries = 0

    def query(self):
        Database.queries += 1

    def __reduce__(self):
        pickled.append(self)
        return Database, ()

class Base:
    listeners = [send_mail]

@local("listeners", "TAX")
@local("database", "__private")
class Shop(Base):
    TAX, RATE, __private = Tax(19), 3, []
    database: Database = Database()

    def __init__(self):
        self.orders = 0

    @command
    def order(self, n=1):
        self.orders += 1 // n

class Branch(Shop):
    pass
"""
NOT_LOCAL = ('@local("listeners", "TAX")', "")


def use(module, cls):
    """Use and modify the local attributes outside any command."""
    cls.listeners.append(module.send_mail)
    cls._Shop__private.append(1)
    cls.database.query()
    cls.listeners[0](cls.TAX.factor)


@pytest.mark.parametrize("name", ["Shop", "Branch"])
def test_local_value_is_never_pickled_rolled_back_or_restored(deploy, tmp_path, caplog, name):
    for runs, per_cent in enumerate((19, 7), 1):
        module = deploy(PROGRAM, ("19", str(per_cent)))
        cls = getattr(module, name)
        with Replicated(cls, tmp_path, config=STABLE) as member:
            listeners = cls.listeners
            use(module, cls)
            member.call(cls.order)
            member.engine.take_snapshot()
            with pytest.raises(CommandFailed):
                member.call(cls.order, 0)
            assert member.read(lambda shop: (shop.orders, shop.TAX.factor)) == (runs, 100 + per_cent)
        assert (cls.listeners is listeners, len(listeners), cls._Shop__private, module.pickled) == (True, 2, [1], [])
        assert list(tmp_path.glob("closed-*"))
    assert "attribute" not in caplog.text, "nor is the class or the global reported that only a local value reaches"


def test_stored_value_is_discarded_when_its_attribute_becomes_local(deploy, tmp_path):
    module = deploy(PROGRAM, NOT_LOCAL, ("mails.append(number)", "pass"))
    with Replicated(module.Shop, tmp_path, config=STABLE) as member:
        use(module, module.Shop)
        member.call(module.Shop.order)
        member.engine.take_snapshot()
    for changes, expected in (([NOT_LOCAL], (2, 19)), ([], (1, 7))):
        cls = deploy(PROGRAM, ("19", "7"), *changes).Shop
        with Replicated(cls, tmp_path, config=STABLE) as member:
            assert member.read(lambda shop: (len(shop.listeners), shop.TAX.per_cent)) == expected


def test_members_in_one_process_can_share_a_local_attribute(deploy, caplog):
    module = deploy(PROGRAM)
    with LocalCluster(3, machine=module.Shop) as cluster:
        use(module, module.Shop)
        cluster.replicas[1].call(module.Shop.order)
        cluster.engines[1].take_snapshot()
    assert "attribute" not in caplog.text


@pytest.mark.parametrize("is_local", [False, True])
def test_local_decorator_applies_to_helper_classes(deploy, tmp_path, caplog, is_local):
    marked = ("class Database", "@local('queries')\n" * is_local + "class Database")
    cls = deploy(PROGRAM, ("self.orders += 1 // n", "Database().query()"), marked).Shop
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(cls.order)
    assert ('make it local: @local("queries")' in caplog.text) is not is_local


def test_a_local_constant_stays_in_the_fingerprint(deploy):
    def fingerprint(*changes):
        machine = ReplicatedMachine(deploy(PROGRAM, *changes).Shop())
        return ReachableCode(machine.owner, machine.local_names).fingerprint

    rate = ('"TAX"', '"TAX", "RATE"')
    assert fingerprint() == fingerprint(rate) == fingerprint(NOT_LOCAL)
    assert fingerprint(rate, (", 3,", ", 4,")) != fingerprint() != fingerprint(("100 +", "200 +"))


def test_instance_attribute_cannot_be_local(deploy, tmp_path):
    with pytest.raises(InvalidArgument, match=r"Shop\.orders is local, but it is set on the instance"):
        Replicated(deploy(PROGRAM, ('"TAX"', '"orders"')).Shop, tmp_path / "data")
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("graceful", [False, True])
def test_stored_instance_attribute_shadows_a_local_one_with_a_warning(deploy, tmp_path, caplog, graceful):
    cls = deploy(PROGRAM, NOT_LOCAL, ("self.orders = 0", "self.orders, self.TAX = 0, Tax(5)")).Shop
    member = Replicated(cls, tmp_path, config=STABLE)
    member.call(cls.order)
    member.close(graceful=graceful)
    with Replicated(deploy(PROGRAM).Shop, tmp_path, config=STABLE) as member:
        assert member.read(lambda shop: shop.TAX.per_cent) == 5
    assert caplog.text.count("has an attribute TAX, which hides the local class attribute") == 1


@pytest.mark.parametrize("wrong", [lambda: local(dict), lambda: local("a, b"), lambda: local("a")(len)])
def test_invalid_use_of_local_decorator_is_rejected(wrong):
    with pytest.raises(InvalidArgument, match="write @local"):
        wrong()
