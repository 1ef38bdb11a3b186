"""Peer host names are resolved in a background thread on every connection attempt."""

import time

import pytest
from tests.harness.names import Names, own_names
from tests.harness.speed import took_less
from tests.unit.net.network import connected, endpoint, pump_idle, pump_until


@pytest.mark.system
@own_names
def test_unknown_hostname_is_retried_and_all_its_addresses_are_tried(names: Names) -> None:
    one, two = endpoint(1), endpoint(2, address="127.0.0.7")
    one.add_peer(2, "two.test", two.port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: one.whereabouts(2)["places"] == [("two.test", two.port, "name_unknown")], one)
    names.set({"two.test": ("127.0.0.5", "127.0.0.6", "127.0.0.7")})
    pump_until(lambda: connected(one, two), one, two)
    assert one.whereabouts(2) == {"met": ("two.test", two.port), "places": [("two.test", two.port, None)]}


@own_names
def test_hostname_is_resolved_again_on_reconnect(names: Names) -> None:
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


@pytest.mark.long
@pytest.mark.system
@own_names
def test_last_known_address_is_used_if_dns_lookup_fails(names: Names) -> None:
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


def test_all_configured_addresses_of_a_peer_are_tried() -> None:
    one, two = endpoint(1), endpoint(2)
    nobody = endpoint(3)
    one.add_peer(2, "127.0.0.1", nobody.port)
    one.set_peer_destinations(2, ("127.0.0.1", nobody.port), ("127.0.0.1", 1), ("127.0.0.1", two.port))
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two, nobody)
    assert one.whereabouts(2)["met"] == ("127.0.0.1", two.port)
    assert [why for _, _, why in one.whereabouts(2)["places"]] == ["turned_away", "refused", None]


def test_changing_the_peer_address_keeps_the_open_connection() -> None:
    one, two = endpoint(1), endpoint(2)
    one.add_peer(2, "127.0.0.1", two.port)
    two.add_peer(1, "127.0.0.1", one.port)
    pump_until(lambda: connected(one, two), one, two)
    one.set_peer_destinations(2, ("127.0.0.1", 1))
    pump_idle(one, two)
    assert one.statistics(2)["connected"]
    assert one.statistics(2)["reconnects"] == 0


@pytest.mark.speed
def test_close_does_not_wait_for_dns_lookup() -> None:
    one = endpoint(1)
    one.add_peer(2, "a-name-that-nobody-has.invalid", 1)
    one.pump()
    began = time.monotonic()
    one.close()
    took_less(time.monotonic() - began, 1.0)
