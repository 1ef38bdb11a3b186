"""States that are held for Python."""

from types import SimpleNamespace

from tests.harness.waiting import collect_garbage

from tenure._store.machine import KeyValueMachine


def test_a_state_in_a_cycle_is_given_back():
    knot = SimpleNamespace(state=KeyValueMachine().hold())  # nothing else has the machine
    knot.itself = knot
    del knot
    collect_garbage()
