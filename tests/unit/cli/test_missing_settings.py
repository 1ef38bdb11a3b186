"""The error for a missing setting suggests only options available to the caller."""

import re

import pytest
from click.testing import CliRunner

import tenure
from tenure._configuration.settings_file import load, parse_settings
from tenure.cli.app import app
from tenure.errors import InvalidArgument

MEMBER_COUNTS = {"members": 0, "directory": 1, "id": 2}


@pytest.fixture(params=MEMBER_COUNTS)
def missing(request):
    return request.param


@pytest.fixture
def file(tmp_path, missing):
    members = (f'[members.{n + 1}]\npeer = "127.0.0.1:{7101 + n}"\n' for n in range(MEMBER_COUNTS[missing]))
    (tmp_path / "shop.toml").write_text('cluster = "shop"\n' + "".join(members))
    return tmp_path / "shop.toml"


def options_in(text):
    return set(re.findall(r"--[a-z-]+", text))


@pytest.mark.parametrize("command", ["set k v --url", "restore --empty --after 1"])
def test_cli_error_suggests_only_options_of_that_command(file, missing, command):
    said = CliRunner().invoke(app, [*command.split(), str(file)]).stderr
    assert f"{missing}: " in said
    assert options_in(said) == ({"--id"} if missing == "id" and "restore" in command else set())


@pytest.mark.parametrize("missing", ["id"])
def test_command_without_redis_addresses_says_where_it_works(file):
    said = CliRunner().invoke(app, ["get", "k", "--url", str(file)]).stderr
    assert "no `redis` addresses" in said
    assert "on a member's machine, and set TENURE_MEMBER_ID" in said


def test_python_api_error_suggests_no_cli_options(file, missing):
    with pytest.raises(InvalidArgument, match=f"^{missing}: ") as caught:
        tenure.open(file)
    assert not options_in(str(caught.value))


def test_serve_error_suggests_the_missing_option(file, missing):
    with pytest.raises(InvalidArgument, match=f"use --{missing.removesuffix('s')}"):
        parse_settings(load(file))
