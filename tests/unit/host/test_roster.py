"""Tests for the address roster: precedence, encoding and validation."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenure._host.state.roster import RosterError, RosterView

Facts = list[tuple[int, int, bytes, int]]
ADDRESSES = [b"127.0.0.1:1", b"[::1]:7000", b"10.0.0.9:65535", b""]
facts = st.lists(
    st.tuples(st.integers(1, 5), st.integers(0, 4), st.sampled_from(ADDRESSES), st.integers(0, 2)), max_size=12
).map(lambda found: list({(id, index, start): (id, index, *rest, start) for id, index, *rest, start in found}.values()))


def roster(known: Facts) -> RosterView:
    view = RosterView()
    for fact in known:
        view.set(*fact)
    return view


def test_address_with_the_higher_log_index_wins() -> None:
    view = RosterView()
    assert view.set(1, 5, b"127.0.0.1:1")
    assert not view.set(1, 4, b"127.0.0.1:2")
    assert not view.set(1, 5, b"127.0.0.1:3")
    assert view.set(1, 6, b"127.0.0.1:4")
    assert view.entries() == [(1, 6, 0, "127.0.0.1:4")]


def test_higher_start_counter_wins_at_the_same_log_index() -> None:
    view = RosterView()
    assert view.set(1, 5, b"127.0.0.1:1")
    assert view.set(1, 5, b"one.example:2", start=3)
    assert not view.set(1, 5, b"127.0.0.1:3", start=2)  # outdated, or from a copied directory
    assert not view.set(1, 5, b"127.0.0.1:4", start=3)
    assert not view.set(1, 4, b"127.0.0.1:5", start=9)
    assert view.entries() == [(1, 5, 3, "one.example:2")]
    assert view.set(1, 6, b"")
    assert not view.set(1, 6, b"127.0.0.1:6", start=10)  # removal is permanent
    assert not view.set(1, 5, b"127.0.0.1:6", start=10)


def test_peers_cannot_override_the_local_address() -> None:
    view = RosterView()
    view.set(1, 0, b"127.0.0.1:1")
    assert view.set_own(1, 7, b"127.0.0.1:2")
    assert not view.set_own(1, 7, b"127.0.0.1:2")
    assert not view.set(1, 0, b"127.0.0.1:3", start=99)  # bogus, or from a copied directory
    assert view.set(1, 8, b"127.0.0.1:4")  # the entry that added this host
    assert view.entries() == [(1, 8, 7, "127.0.0.1:2")]
    assert view.set(1, 9, b"")
    assert not view.set_own(1, 8, b"127.0.0.1:2")
    assert view.entries() == [(1, 9, 0, "")]


@given(facts, facts)
def test_rosters_converge_after_an_exchange(ours: Facts, theirs: Facts) -> None:
    conflict = {(id, index, start) for id, index, _, start in ours}
    theirs = [(*fact, start) for *fact, start in theirs if (*fact[:2], start) not in conflict]  # avoid conflicts
    one, other = roster(ours), roster(theirs)
    sent = one.encode()
    one.merge(other.encode())
    other.merge(sent)
    assert one.entries() == other.entries() == roster(ours + theirs).entries()
    assert not one.merge(other.encode())


@given(facts, st.data())
def test_corrupt_encoding_never_produces_an_invalid_roster(known: Facts, data: st.DataObject) -> None:
    whole = roster(known).encode()
    with pytest.raises(RosterError):
        RosterView().merge(whole[: data.draw(st.integers(0, len(whole) - 1))])
    with pytest.raises(RosterError):
        RosterView().merge(whole + b"x")
    at = data.draw(st.integers(0, len(whole) - 1))
    changed = whole[:at] + bytes([data.draw(st.integers(0, 255))]) + whole[at + 1 :]
    view = RosterView()
    try:
        view.merge(changed)
    except RosterError:
        assert view.entries() == []
    for id, _, _, address in view.entries():
        assert not address or 0 < view.split(id)[1] < 65536


@pytest.mark.parametrize(
    "address",
    [
        b":",
        b"host",
        b":80",
        b"h:",
        b"h:0",
        b"h:65536",
        b"h:1a",
        b"h:123456",
        b"[]:1",
        b"[::1:1",
        b"h\0:1",
        b"x" * 256 + b":1",
        b"two words:1",
        b"line\n:1",
    ],
)
def test_malformed_address_is_rejected(address: bytes) -> None:
    view = RosterView()
    with pytest.raises(RosterError):
        view.set(1, 0, address)
    assert view.entries() == []


@pytest.mark.parametrize(
    ("address", "split"), [(b"127.0.0.1:80", ("127.0.0.1", 80)), (b"[fe80::2]:7000", ("fe80::2", 7000))]
)
def test_address_is_split_into_host_and_port(address: bytes, split: tuple[str, int]) -> None:
    assert roster([(3, 0, address, 0)]).split(3) == split


def test_too_many_members_are_refused() -> None:
    view = roster([(id, 0, b"127.0.0.1:1", 0) for id in range(1, 257)])
    with pytest.raises(RosterError):
        view.set(257, 0, b"127.0.0.1:1")
    assert len(view.entries()) == 256
