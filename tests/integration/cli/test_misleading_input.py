"""Multi-line password files, and directory arguments that are URLs or start with a tilde."""

import os
from pathlib import Path

import pytest
from click.testing import CliRunner

import tenure
import tenure.admin
from tenure._configuration.settings_file import load, parse_settings
from tenure.adapters.dynamodb.access_keys import read_access_keys
from tenure.cli.app import app
from tenure.errors import InvalidArgument
from tenure.testing import Cluster

URL = "mysql+pymysql://shop:sesame@db.invalid/shop"
ALONE = {"cluster": "shop", "members": {"1": {"peer": "127.0.0.1:7101"}}, "directory": "data"}


@pytest.fixture(autouse=True)
def work(tmp_path, monkeypatch):
    """An empty working directory, outside the home directory."""
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return tmp_path / "work"


def private(text):
    file = Path("private")
    file.write_text(text)
    file.chmod(0o600)
    return str(file)


def run(*arguments):
    return CliRunner().invoke(app, arguments, catch_exceptions=False)


def test_two_line_password_works_with_a_warning_on_server_and_client(caplog):
    file = private("# ours\nsesame\n")
    password = parse_settings(ALONE | {"redis_password_file": file}).redis_password
    assert password == "# ours\nsesame"
    with tenure.open("data", redis="127.0.0.1:0", redis_password=password) as store:
        assert run("keys", "--redis", store.engine.redis_address, "--password-file", file).exit_code == 0
    assert caplog.text.count("private has 2 lines") == 2
    assert "sesame" not in caplog.text


def test_empty_lines_around_a_password_cause_no_warning(caplog):
    assert parse_settings(ALONE | {"redis_password_file": private("\nsesame\r\n\n")}).redis_password == "sesame"
    assert caplog.text == ""


def test_two_line_token_is_rejected_by_members_and_commands():
    file = private(f"{'new' * 8}\n{'old' * 8}\n")
    with pytest.raises(InvalidArgument, match="private has 2 lines"):
        parse_settings(ALONE | {"admin_token_file": file})
    with tenure.open("data") as store, tenure.admin.serve(store) as server:
        refused = run("members", "list", "--admin", f"127.0.0.1:{server.port}", "--token-file", file)
    assert (refused.exit_code, "private has 2 lines" in refused.output) == (2, True)


def test_multiline_access_key_causes_a_warning(caplog):
    file = private("[shop]\naws_access_key_id = id\naws_secret_access_key = new\n  old\n")
    assert read_access_keys(file) == {"id": "new\nold"}
    assert "profile shop: an indented line" in caplog.text


@pytest.mark.parametrize(
    "start",
    [
        tenure.open,
        lambda name: tenure.open(Path(name), shared=True),
        lambda name: Cluster(1, directory=name),
        lambda name: parse_settings(ALONE, directory=name),
    ],
    ids=["open", "shared", "cluster", "serve"],
)
@pytest.mark.parametrize(
    ("name", "cause"),
    [(URL, "is a URL"), (URL + "x" * 300, "is a URL"), ("~no-such-user/data", "not a known home directory")],
)
def test_url_or_unknown_home_as_directory_is_rejected_and_creates_nothing(start, name, cause):
    with pytest.raises(InvalidArgument, match=cause) as caught:
        start(name)
    assert "sesame" not in str(caught.value)
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize(
    "command", ["log verify", "log dump", "upgrade", f"restore {os.devnull}", "demo --dir", "bench --plot"]
)
def test_commands_reject_a_url_as_a_directory(command):
    refused = run(*command.split(), URL)
    assert (refused.exit_code, "is a URL" in refused.output, list(Path().iterdir())) == (2, True, [])


def test_tilde_expands_to_the_home_directory(tmp_path):
    with tenure.open("~/data") as store:
        assert Path(store.engine.directory) == tmp_path / "home" / "data"
    assert run("log", "verify", "~/data").exit_code == 0
    (tmp_path / "cluster.toml").write_text('directory = "~/data"')
    assert parse_settings(ALONE | load(tmp_path / "cluster.toml")).directory == tmp_path / "home" / "data"
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize("name", ["~/data", URL])
def test_existing_directory_literally_named_like_a_url_or_tilde_is_still_used(
    name, work, tmp_path, monkeypatch, caplog
):
    with tenure.open(work / name) as store:
        store["kept"] = b"1"
    with tenure.open(name) as store:
        assert store["kept"] == b"1"
    assert caplog.text.count("literally named") == 1
    assert "sesame" not in "".join(one for one in caplog.messages if "literally named" in one)
    members = {1: name, 2: f"{name}-of-another-machine"}
    tables = (f'[members.{id}]\npeer = "127.0.0.1:710{id}"\ndirectory = "{one}"\n' for id, one in members.items())
    (work / "cluster.toml").write_text('cluster = "shop"\n' + "".join(tables))
    monkeypatch.chdir(tmp_path)
    assert parse_settings(load(work / "cluster.toml"), member_id=1).directory == work / name
    assert caplog.text.count("literally named") == 2
