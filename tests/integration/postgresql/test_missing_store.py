"""Commands on a store that does not exist in the database."""

import pytest
from tests.harness import postgresql_server
from tests.harness.named_clusters import TIMEOUT, run
from tests.harness.postgresql_server import url_of
from tests.integration.admin.endpoints import ask

import tenure.admin
from tenure.cli.credential_files import create_private


def test_only_a_write_creates_the_store(site, tmp_path):
    (backup := tmp_path / "backup").write_text("the good one")
    url = ("--url", site.url())
    for command in ("get price", "keys", "delete price", "status", "postgresql upgrade", f"backup {backup} --replace"):
        assert run(*command.split(), *url).exit_code == 1, command
    assert site.sql("SELECT nspname FROM pg_namespace WHERE nspname = '@'") == []
    assert backup.read_text() == "the good one"
    assert run("set", "price", "7", *url, *TIMEOUT).exit_code == 0
    assert run("get", "price", *url, *TIMEOUT).stdout == "7\n"


@pytest.mark.parametrize(("password", "status"), [("", 200), ("any", 403)])
def test_page_without_a_token_shows_keys_only_if_no_password_is_configured(site, monkeypatch, password, status):
    monkeypatch.setenv("PGPASSWORD", password)
    with tenure.admin.serve(site.open()) as server:
        assert ask(server, "/page/keys", {})[0] == status


@pytest.mark.parametrize("shared", [False, True])
def test_page_without_a_token_withholds_keys_if_libpq_finds_the_password_itself(
    own_site, tmp_path, monkeypatch, shared
):
    create_private(tmp_path / ".pgpass", f"*:*:*:guarded:{postgresql_server.PASSWORD}")
    monkeypatch.setenv("HOME", str(tmp_path))
    with tenure.admin.serve(own_site.open(url_of(own_site.server.port, "guarded"), shared=shared)) as server:
        assert ask(server, "/page/keys", {})[0] == 403
