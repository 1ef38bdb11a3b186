"""A client of `tenure.connect` stays with its store, also if its addresses lead to several."""

import asyncio
import contextlib
import json

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S

import tenure
from tenure.cli.app import app
from tenure.errors import Timeout


@pytest.fixture
def addresses():
    return list(free_addresses([1, 2]).values())


@pytest.fixture
def serve(tmp_path):
    """Return a function that opens a store with a Redis address. All stores have the same name, unless one is given."""
    with contextlib.ExitStack() as stack:
        yield lambda folder, address, **arguments: stack.enter_context(
            tenure.open(tmp_path / folder, redis=address, **{"cluster": "shop"} | arguments)
        )


def run(*arguments):
    result = CliRunner().invoke(app, [*map(str, arguments)], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_outage_does_not_lead_to_another_store(serve, addresses):
    own, other = serve("own", addresses[0]), serve("other", addresses[1])
    with tenure.connect(addresses, timeout=HANG_S) as client:
        client["ticket"] = b"open"
        own.close()
        for call in (
            lambda: client.get("ticket", timeout=2),
            lambda: asyncio.run(client.aio.set("reply", b"sent", timeout=2)),
        ):
            with pytest.raises(Timeout):
                call()
        with pytest.raises(Timeout, match=f"skipped {addresses[1]}: this member belongs to another store"):
            client.get("ticket", timeout=3)
        assert not list(other.keys())
        serve("own", addresses[0])
        assert client["ticket"] == b"open"


def test_client_follows_once_all_addresses_lead_to_a_new_store(serve, addresses):
    old = serve("old", addresses[0])
    with tenure.connect([addresses[0], addresses[0].replace("127.0.0.1", "localhost")], timeout=HANG_S) as client:
        client["ticket"] = b"open"
        old.close()
        serve("new", addresses[0])
        assert client.get("ticket") is None


@pytest.mark.parametrize("how", ["restore", "recover", "restore under another name"])
def test_restored_or_recovered_store_is_the_same_store_unless_it_is_renamed(serve, addresses, tmp_path, how):
    first = serve("data", addresses[0])
    with tenure.connect(addresses, timeout=HANG_S) as client:
        client["ticket"] = b"open"
        first.close()
        if how == "recover":
            done = run("recover", tmp_path / "data", "--yes-i-understand-that-writes-may-be-lost", "--json")
            serve("data", addresses[1], cluster=json.loads(done)["cluster"])
        else:
            name = "shop" if how == "restore" else "staging"
            run("backup", tmp_path / "backup", "--url", tmp_path / "data")
            run("restore", tmp_path / "backup", tmp_path / "copy", "--cluster", name)
            serve("copy", addresses[1], cluster=name)
        if how == "restore under another name":
            with pytest.raises(Timeout):
                client.get("ticket", timeout=1)
        else:
            assert client["ticket"] == b"open"


def test_client_waits_for_members_that_have_not_founded_their_group(serve, addresses):
    members = free_addresses([1, 2])
    serve("1", addresses[0], member_id=1, members=members)
    with tenure.connect(addresses, timeout=HANG_S) as client:
        with pytest.raises(Timeout):
            client.get("ticket", timeout=0.5)
        serve("2", addresses[1], member_id=2, members=members)
        client["ticket"] = b"open"
        assert client["ticket"] == b"open"
