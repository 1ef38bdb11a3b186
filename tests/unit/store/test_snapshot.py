"""Tests for snapshots held from Python."""

from types import SimpleNamespace

from tests.harness.waiting import collect_garbage

from tenure._store.machine import KeyValueMachine


def test_snapshot_in_a_reference_cycle_can_be_collected():
    knot = SimpleNamespace(state=KeyValueMachine().hold())  # the only reference to the machine
    knot.itself = knot
    del knot
    collect_garbage()
