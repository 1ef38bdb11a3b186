"""Peers that are known by name: looked up at every dial, by a thread that the loop never waits for."""

from __future__ import annotations

import time

import pytest
from tests.harness.names import Names, own_names
from tests.harness.speed import took_less
from tests.unit.net.network import connected, endpoint, pump_idle, pump_until


@pytest.mark.system
@own_names
def test_a_name_need_not_exist_yet_and_every_address_of_it_is_tried(names: Names) -> None:
    one, two = endpoint(1), endpoint(2, address="127.0.0.7")
    one.add_peer(2, "two.test", two.port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: one.whereabouts(2)["places"] == [("two.test", two.port, "name_unknown")], one)
    names.set({"two.test": ("127.0.0.5", "127.0.0.6", "127.0.0.7")})
    pump_until(lambda: connected(one, two), one, two)
    assert one.whereabouts(2) == {"met": ("two.test", two.port), "places": [("two.test", two.port, None)]}


@own_names
def test_a_name_is_looked_up_at_every_dial(names: Names) -> None:
    names.set({"two.test": "127.0.0.5"})
    one, two = endpoint(1), endpoint(2, address="127.0.0.5")
    port = two.port
    one.add_peer(2, "two.test", port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)
    two.close()
    names.set({"two.test": "127.0.0.6"})
    two = endpoint(2, address="127.0.0.6", port=port, start_counter=2)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)


@pytest.mark.system
@own_names
def test_a_peer_is_not_lost_with_its_name(names: Names) -> None:
    names.set({"two.test": "127.0.0.5"})
    one, two = endpoint(1), endpoint(2, address="127.0.0.5")
    port = two.port
    one.add_peer(2, "two.test", port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)
    names.set({"two.test": None})
    two.close()
    pump_until(lambda: one.whereabouts(2)["places"][0][2] == "name_unknown", one)
    two = endpoint(2, address="127.0.0.5", port=port, start_counter=2)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)


def test_a_peer_is_dialled_at_all_its_addresses() -> None:
    one, two = endpoint(1), endpoint(2)
    nobody = endpoint(3)
    one.add_peer(2, "127.0.0.1", nobody.port)
    one.set_peer_destinations(2, ("127.0.0.1", nobody.port), ("127.0.0.1", 1), ("127.0.0.1", two.port))
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two, nobody)
    assert one.whereabouts(2)["met"] == ("127.0.0.1", two.port)
    assert [why for _, _, why in one.whereabouts(2)["places"]] == ["turned_away", "refused", None]


def test_an_open_connection_outlives_a_wrong_address() -> None:
    one, two = endpoint(1), endpoint(2)
    one.add_peer(2, "127.0.0.1", two.port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)
    one.set_peer_destinations(2, ("127.0.0.1", 1))
    pump_idle(one, two)
    assert one.statistics(2)["connected"]
    assert one.statistics(2)["reconnects"] == 0


@pytest.mark.speed
def test_the_end_waits_for_no_name() -> None:
    one = endpoint(1)
    one.add_peer(2, "a-name-that-nobody-has.invalid", 1)
    one.pump()
    began = time.monotonic()
    one.close()
    took_less(time.monotonic() - began, 1.0)
