"""Tests for how the CLI finds admin endpoints from options and environment variables."""

import contextlib
import json
import sys

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_port
from tests.unit.admin.fake_members import FakeMembers

from tenure.admin import AdminServer, MemberControl
from tenure.cli import cluster_options, postgresql
from tenure.cli.app import app

TOKEN = "correct-horse-battery-staple"
DATABASE = "postgresql://app@127.0.0.1/shop"


class Report:
    def __init__(self, member_id, state):
        self._member_id, self._state = member_id, state

    def status(self):
        return {"member_id": self._member_id, "state": self._state, "members": {}}


def settings(path, *admins, top="", member=""):
    tables = (
        f'[members.{id}]\npeer = "127.0.0.1:{id}"\n{member}\n' + (f'admin = "{admin}"\n' if admin else "")
        for id, admin in enumerate(admins, 1)
    )
    path.write_text(f'cluster = "shop"\n{top}\n' + "".join(tables))
    return str(path)


@pytest.fixture
def endpoint():
    with contextlib.ExitStack() as stack:

        def start(member_id, state="leader", engine=None, **options):
            control = MemberControl(engine or FakeMembers())
            server = stack.enter_context(
                AdminServer(Report(member_id, state), "127.0.0.1", 0, control=control, **options)
            )
            return f"127.0.0.1:{server.port}"

        yield start


def tenure(*arguments, **variables):
    unset = dict.fromkeys(("TENURE_ADMIN", "TENURE_ADMIN_TOKEN", "TENURE_URL", "TENURE_CA"))
    patient = ("--timeout", "60")
    return CliRunner().invoke(app, [*arguments, *patient], env=unset | variables)


def asked_by_status(*arguments, **variables):
    done = tenure("status", "--json", *arguments, **variables)
    assert done.exit_code == 0, done.output
    return [json.loads(line)["member_id"] for line in done.stdout.splitlines()]


def test_flags_override_admin_env_var_and_url_env_var_comes_last(endpoint, tmp_path):
    one, two, file = endpoint(1), endpoint(2), settings(tmp_path / "cluster.toml", endpoint(3))
    assert asked_by_status(TENURE_URL=file) == [3]
    assert asked_by_status(TENURE_URL=file, TENURE_ADMIN=two) == [2]
    assert asked_by_status(TENURE_URL="a directory", TENURE_ADMIN=f"{one} {two}") == [1, 2]
    assert asked_by_status("--admin", one, TENURE_URL=file, TENURE_ADMIN=two) == [1]
    assert asked_by_status(one, TENURE_URL="$mistyped", TENURE_ADMIN="mistyped") == [1]
    assert asked_by_status(one, "--admin", two) == [1, 2]
    assert asked_by_status("--url", file, TENURE_ADMIN=two) == asked_by_status(file, TENURE_ADMIN=two) == [3]


def test_postgresql_url_env_var_overrides_admin_env_var_but_not_flags(endpoint, monkeypatch):
    monkeypatch.setattr(postgresql, "show_status", lambda *_, **__: sys.exit(7))
    one = endpoint(1)
    assert tenure("status", TENURE_URL=DATABASE, TENURE_ADMIN=one).exit_code == 7
    assert tenure("status", "--url", DATABASE).exit_code == tenure("status", DATABASE).exit_code == 7
    assert asked_by_status("--admin", one, TENURE_URL=DATABASE) == [1]


def test_status_ignores_an_unreachable_address_of_a_removed_member(endpoint, tmp_path):
    removed = f"127.0.0.1:{free_port()}"
    assert asked_by_status("--url", settings(tmp_path / "cluster.toml", removed, endpoint(2))) == [2]
    done = tenure("status", "--url", settings(tmp_path / "cluster.toml", removed))
    assert done.exit_code == 1
    assert removed in done.stdout


def test_command_is_sent_to_the_leader_among_configured_members(endpoint, tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_options, "STATUS_TIMEOUT_S", 60)
    removed, leader = FakeMembers(), FakeMembers()
    file = settings(tmp_path / "cluster.toml", endpoint(1, "follower", removed), endpoint(2, "leader", leader))
    assert tenure("members", "remove", "3", "--url", file).exit_code == 0
    assert (removed.voters, leader.voters) == ({1, 2, 3}, {1, 2})


@pytest.mark.parametrize("command", ["members list", "members remove 3", "transfer-leader 2"])
def test_settings_file_supplies_admin_addresses_and_token(endpoint, tmp_path, command):
    (tmp_path / "token").write_text(TOKEN)
    admins = (f"127.0.0.1:{free_port()}", None, endpoint(1, token=TOKEN))
    file = settings(tmp_path / "cluster.toml", *admins, top='admin_token_file = "token"')
    refused = tenure(*command.split(), TENURE_URL=file, TENURE_ADMIN_TOKEN=TOKEN.upper())
    assert refused.exit_code == 1, "the variable's token beats the file's"
    done = tenure(*command.split(), "--url", file)
    assert done.exit_code == 0, done.output
    (tmp_path / "token").unlink()
    assert "admin_token_file: cannot read" in tenure(*command.split(), "--url", file).stderr
    assert asked_by_status("--url", file) == [1]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("snapshot --url {file} --admin 127.0.0.1:1", "either --admin or --url"),
        ("snapshot --url {folder}", "--url is not a settings file"),
        ("transfer-leader", "--admin to select the member that should give up leadership"),
        ("transfer-leader --url {file}", "--admin to select the member that should give up leadership"),
        ("members list --url {file} --admin 127.0.0.1:1", "either --admin or --url"),
        ("status --url {file} 127.0.0.1:1", "either admin addresses or a store location"),
        ("members list --url {folder}", "--url is not a settings file"),
        ("members list --url {folder}/missing.toml", "cannot read"),
        ("status --url {bare}", "has an `admin` address"),
        ("members remove 2 --url {groups}", "lists several groups"),
    ],
)
def test_ambiguous_or_unusable_target_is_a_usage_error(tmp_path, command, message):
    silent = f"127.0.0.1:{free_port()}"
    file, bare = settings(tmp_path / "cluster.toml", silent), settings(tmp_path / "bare.toml", None)
    groups = settings(tmp_path / "groups.toml", silent, member="group = 0")
    done = tenure(*command.format(file=file, bare=bare, groups=groups, folder=tmp_path).split(), TENURE_URL=file)
    assert done.exit_code == 2
    assert message in done.stderr


@pytest.mark.parametrize("command", ["status", "members list", "transfer-leader 2", "snapshot"])
def test_missing_target_error_lists_the_available_options(command):
    done = tenure(*command.split())
    assert done.exit_code == 2
    assert "with --admin, or the settings file with --url or TENURE_URL" in done.stderr


@pytest.mark.parametrize(
    ("url", "message"),
    [("memory://", "TENURE_URL is not a settings file"), ("tenur://127.0.0.1:1", "Invalid value for TENURE_URL")],
)
def test_error_names_the_invalid_environment_variable(url, message):
    done = tenure("members", "list", TENURE_URL=url)
    assert done.exit_code == 2
    assert message in done.stderr


@pytest.mark.parametrize(
    ("command", "url"),
    [
        ("backup saved", "tenur://127.0.0.1:1"),
        ("backup saved", "memory://"),
        ("backup saved", "tenure://127.0.0.1:1"),
        ("keys", "tenur://127.0.0.1:1"),
    ],
)
def test_invalid_url_error_names_the_flag_or_variable_used(command, url):
    assert "Invalid value for TENURE_URL: " in tenure(*command.split(), TENURE_URL=url).stderr
    assert "Invalid value for --url: " in tenure(*command.split(), "--url", url, TENURE_URL=DATABASE).stderr


def test_postgresql_command_rejects_a_non_database_tenure_url():
    done = CliRunner().invoke(app, ["postgresql", "upgrade"], env={"TENURE_URL": "a-directory"})
    assert done.exit_code == 2
    assert "Invalid value for TENURE_URL: " in done.stderr


@pytest.mark.parametrize("url", [None, ""])
@pytest.mark.parametrize("command", ["postgresql upgrade", "backup saved", "keys"])
def test_missing_url_is_a_usage_error(command, url):
    done = CliRunner().invoke(app, command.split(), env={"TENURE_URL": url})
    assert done.exit_code == 2
    assert "Error: Specify " in done.stderr
    assert "TENURE_URL" in done.stderr
