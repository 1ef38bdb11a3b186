"""Commands that name one cluster's settings file, on a machine whose variables describe another cluster."""

import json

import pytest
from tests.harness.named_clusters import TIMEOUT, address, run
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure


@pytest.fixture
def stores(tmp_path, monkeypatch):
    """The store that the variables describe, and the one in `staging.toml`. `dump.rdb` has an earlier price."""
    monkeypatch.chdir(tmp_path)
    at_live, at_staging = ({"redis": address(), "admin": address()} for _ in range(2))
    (tmp_path / "staging.toml").write_text(
        '[members.2]\npeer = "{}"\nredis = "{redis}"\nadmin = "{admin}"\n'.format(address(), **at_staging)
    )
    with (
        tenure.open("live", config=STABLE, **at_live) as live,
        tenure.open("staging", member_id=2, config=STABLE, **at_staging) as staging,
    ):
        staging["price"] = b"earlier"
        assert run("export", "staging.toml", "dump.rdb").exit_code == 0
        live["price"], staging["price"] = b"live", b"staging"
        monkeypatch.setenv("TENURE_URL", "live")
        monkeypatch.setenv("TENURE_MEMBERS", "1={},redis={redis},admin={admin}".format(address(), **at_live))
        yield live, staging


def prices(stores):
    return [store.get("price") for store in stores]


def test_import_overwrites_the_cluster_in_the_file(stores):
    done = run("import", "dump.rdb", "staging.toml", "--replace")
    assert (done.exit_code, prices(stores)) == (0, [b"live", b"earlier"])


def test_delete_acts_on_the_cluster_in_the_file(stores):
    done = run("delete", "price", "--url", "staging.toml", *TIMEOUT)
    assert (done.exit_code, prices(stores)) == (0, [b"live", None])


def test_status_asks_the_members_in_the_file(stores):
    done = run("status", "--url", "staging.toml", "--json", "--wait", str(HANG_S))
    assert [json.loads(line)["member_id"] for line in done.stdout.splitlines()] == [2]


@pytest.mark.parametrize(
    "arguments",
    [
        ("import", "dump.rdb", "staging.toml", "--replace"),
        ("export", "staging.toml", "new.rdb"),
        ("delete", "price", "--url", "staging.toml"),
        ("backup", "new.rdb", "--url", "staging.toml"),
    ],
)
def test_commands_refuse_if_it_is_unclear_which_cluster_is_meant(stores, monkeypatch, tmp_path, arguments):
    monkeypatch.delenv("TENURE_URL")
    done = run(*arguments)
    assert (done.exit_code != 0, prices(stores)) == (True, [b"live", b"staging"])
    assert "unset TENURE_MEMBERS" in done.stderr
    assert not (tmp_path / "new.rdb").exists()
