"""Commands on a store that does not exist in the database."""

from __future__ import annotations

import pytest
from tests.integration.admin.endpoints import ask
from tests.integration.cli.test_named_cluster import TIMEOUT, run

import tenure.admin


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
