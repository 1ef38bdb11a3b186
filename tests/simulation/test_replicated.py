"""A replicated class in the simulator."""

import itertools
from decimal import Decimal

import pytest

from tenure.errors import Refused
from tenure.replicated import command, workload
from tenure.sim import PROFILES, Simulation

ticks = itertools.count()


class Till:
    def __init__(self):
        self.cash = Decimal("0.00")
        self.payers = set()

    @command
    def pay(self, payer, amount):
        if self.cash + amount < 0:
            raise Refused("the till is empty")
        self.cash += amount
        self.payers.add(payer)
        return self.cash, self.payers

    def total(self):
        return self.cash


class Stamping(Till):
    def pay(self, payer, amount):
        self.payers.add(next(ticks))


class Remembering(Till):
    def total(self):
        return next(ticks)


def requests(random, number):
    if random.random() < 0.3:
        return (Till.total,)
    return Till.pay, random.choice(["ann", "bob"]), Decimal(random.randrange(-5, 5))


def simulate(cls, seed=1):
    return Simulation(seed, PROFILES["snapshots"], workload=workload(cls, requests)).run(operations=1500)


@pytest.mark.parametrize("seed", [1, 2])
def test_a_deterministic_class_passes(seed):
    report = simulate(Till, seed)
    assert report.ok, report.explain()
    assert report.counters["ok"] > 300


@pytest.mark.parametrize(("cls", "finding"), [(Stamping, "different states"), (Remembering, "not linearizable")])
def test_nondeterministic_class_is_detected(cls, finding):
    assert finding in simulate(cls).explain()
