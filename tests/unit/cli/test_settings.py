"""The settings of `tenure serve`, from a file and from flags."""

import tomllib
import uuid
from fractions import Fraction
from pathlib import Path

import pytest

from tenure._configuration.settings_file import load, member_flag, parse_settings
from tenure.cli.credential_files import create_private
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.errors import InvalidArgument

FILE = """
cluster = "shop"

[members.1]
peer = "127.0.0.1:7101"
admin = "127.0.0.1:7201"
directory = "/data/1"

[members.2]
peer = "127.0.0.1:7102"
learner = true

[config]
election_timeout_s = 0.5
clock_rate_bound = "1/16"
"""


def table():
    return tomllib.loads(FILE)


def test_members_and_config_are_parsed_from_the_file():
    settings = parse_settings(table(), member_id=1)
    assert (settings.cluster, settings.member_id, settings.directory) == ("shop", 1, Path("/data/1"))
    assert settings.own.admin == "127.0.0.1:7201"
    assert settings.members[2].learner
    assert settings.config.election_timeout_s == 0.5
    assert settings.config.clock_rate_bound == Fraction(1, 16)


def test_byte_order_mark_is_ignored(tmp_path):
    """Some editors add one to UTF-8 files."""
    for name, text in {
        "cluster.toml": FILE,
        "password": "open sesame\n",
        "token": f"{'t' * 32}\n",
        "keys": "[default]\naws_access_key_id = AKID\naws_secret_access_key = s3cret\n",
    }.items():
        (tmp_path / name).write_text(text, encoding="utf-8-sig")
        (tmp_path / name).chmod(0o600)
    found = {"admin_token_file": "token", "redis_password_file": "password", "dynamodb_keys_file": "keys"}
    told = {name: str(tmp_path / file) for name, file in found.items()}
    settings = parse_settings(load(tmp_path / "cluster.toml") | told, member_id=1)
    assert settings.redis_password == "open sesame"
    assert settings.admin_token == "t" * 32
    assert settings.dynamodb_keys == {"AKID": "s3cret"}


def test_non_utf8_settings_file_is_rejected(tmp_path):
    (tmp_path / "cluster.toml").write_text(FILE, encoding="utf-16")
    with pytest.raises(InvalidArgument, match=r"cluster\.toml is not UTF-8 text: save it in that encoding"):
        load(tmp_path / "cluster.toml")


def in_folders(tmp_path, monkeypatch):
    """Write a settings file with relative paths to `etc`, and change directory to `work`."""
    for name in ("etc", "work"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "work")
    text = 'cluster = "shop"\nadmin_token_file = "token"\n[members.1]\npeer = "127.0.0.1:7101"\ndirectory = "data"\n'
    (tmp_path / "etc" / "cluster.toml").write_text(text)
    create_private(tmp_path / "etc" / "token", "t" * 32)
    return tmp_path / "etc" / "cluster.toml"


def test_relative_paths_are_resolved_against_the_settings_file(tmp_path, monkeypatch):
    file = in_folders(tmp_path, monkeypatch)
    settings = parse_settings(load(file))
    assert settings.directory == tmp_path / "etc" / "data"
    assert settings.admin_token == "t" * 32
    assert parse_settings(load(file), directory="other").directory == Path("other")  # flags are relative to the cwd


def test_unreadable_data_in_the_working_directory_prevents_an_empty_start(tmp_path, monkeypatch):
    file = in_folders(tmp_path, monkeypatch)
    (tmp_path / "work" / "data").mkdir()
    (tmp_path / "work" / "data" / "identity").write_bytes(b"a member's")
    with pytest.raises(InvalidArgument, match="move the data"):
        parse_settings(load(file))
    (tmp_path / "etc" / "data").mkdir()
    (tmp_path / "etc" / "data" / "identity").write_bytes(b"a member's")
    assert parse_settings(load(file)).directory == tmp_path / "etc" / "data"


def test_flags_override_the_settings_file():
    settings = parse_settings(
        table(),
        member_id=2,
        cluster="other",
        directory="/elsewhere",
        members=dict([member_flag("3=127.0.0.1:7103,redis=127.0.0.1:6379,admin=127.0.0.1:7203")]),
        admin="127.0.0.1:9999",
        overrides={"election_timeout_s": "0.7", "fsync": "always"},
    )
    assert (settings.cluster, settings.directory) == ("other", Path("/elsewhere"))
    assert settings.own.admin == "127.0.0.1:9999"
    assert settings.members[3].redis == "127.0.0.1:6379"
    assert settings.config.election_timeout_s == 0.7


def test_io_threads_comes_from_file_or_flag_and_defaults_to_0():
    assert parse_settings(table(), member_id=1).io_threads == 0
    assert parse_settings({"io_threads": 3} | table(), member_id=1).io_threads == 3
    assert parse_settings({"io_threads": 3} | table(), member_id=1, io_threads=0).io_threads == 0


def test_id_is_optional_with_a_single_member():
    alone = {"cluster": "c", "directory": "d", "members": {"7": {"peer": "127.0.0.1:7101"}}}
    assert parse_settings(alone).member_id == 7


def test_flags_work_without_a_settings_file():
    settings = parse_settings(
        {}, member_id=1, cluster="c", directory="d", members=dict([member_flag("1=127.0.0.1:7101")])
    )
    assert settings.own.peer == "127.0.0.1:7101"
    assert settings.own.admin is None


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"clutser": "x"}, "clutser"),
        ({"fsync": "always"}, r"fsync \(it belongs in \[config\]\)"),
        ({"peer": "127.0.0.1:1"}, r"peer \(it belongs in a member's table\)"),
        ({"config": {"io_threads": 2}}, r"io_threads \(it belongs at the top of the file\)"),
        ({"members": {"1": {"peer": "http://127.0.0.1:1", "directory": "d"}}}, "members.1.peer: .* not a URL"),
        ({"cluster": ""}, "cluster"),
        ({"cluster": 7}, "cluster"),
        ({"members": {"one": {"peer": "127.0.0.1:1"}}}, "members.one"),
        ({"members": {"1": {}}}, "members.1: missing `peer`"),
        ({"members": {"1": {"peer": "nowhere", "directory": "d"}}}, "members.1.peer"),
        ({"members": {"1": {"peer": 7101, "directory": "d"}}}, "members.1.peer"),
        ({"members": {"1": {"peer": "127.0.0.1:1", "port": 3}}}, "port"),
        ({"members": {"1": {"peer": "127.0.0.1:1", "admn": "x"}}}, r"members.1: unknown settings: admn \(admin\?\)"),
        ({"members": {"2": {"peer": "127.0.0.1:1"}}}, "id: 1 is not one of the members: 2"),
        ({"members": {}}, "members: none are given"),
        (
            {"members": {"1": {"peer": "127.0.0.1:1", "redis": "127.0.0.1:1"}}},
            "members.1.redis: 127.0.0.1:1 is also used for peer",
        ),
        ({"members": {"1": {"peer": "127.0.0.1:1"}}}, "directory"),
        ({"members": []}, "members"),
        ({"config": {"tick": 1}}, "tick"),
        ({"config": {"tick_s": -1}}, "config: tick_s"),
        ({"config": {"clock_rate_bound": "fast"}}, "clock_rate_bound"),
        ({"config": 3}, "config"),
    ],
)
def test_error_names_the_invalid_setting(change, named):
    with pytest.raises(InvalidArgument, match=named):
        parse_settings(table() | change, member_id=1)


@pytest.mark.parametrize("text", ["127.0.0.1:7101", "=127.0.0.1:7101", "x=127.0.0.1:7101"])
def test_malformed_member_flag_is_rejected(text):
    with pytest.raises(InvalidArgument, match="ID=HOST:PORT"):
        member_flag(text)


def test_a_member_flag_with_an_unknown_part_is_refused():
    with pytest.raises(InvalidArgument, match="colour"):
        parse_settings(
            {}, member_id=1, cluster="c", directory="d", members=dict([member_flag("1=127.0.0.1:7101,colour=red")])
        )


def test_missing_or_unparsable_settings_file_is_rejected(tmp_path):
    with pytest.raises(InvalidArgument, match="cannot read"):
        load(tmp_path / "none.toml")
    bad = tmp_path / "bad.toml"
    bad.write_text("cluster = [")
    with pytest.raises(InvalidArgument, match="not valid TOML"):
        load(bad)
    bad.write_bytes(b"\xff\xfe")
    with pytest.raises(InvalidArgument, match="not UTF-8 text"):
        load(bad)


def test_cluster_uuid_accepts_a_name_or_a_uuid():
    identity = uuid.uuid4()
    assert cluster_uuid(str(identity)) == identity
    assert cluster_uuid("shop") == cluster_uuid("shop") != cluster_uuid("shed")


def test_admin_token_is_read_from_admin_token_file(tmp_path):
    file = tmp_path / "token"
    create_private(file, "correct-horse-battery-staple\n")
    named = table() | {"admin_token_file": str(file)}
    assert parse_settings(named, member_id=1).admin_token == "correct-horse-battery-staple"
    assert parse_settings(named, member_id=1, token="another-horse-battery").admin_token == "another-horse-battery"
    assert parse_settings(table(), member_id=1).admin_token is None


@pytest.mark.parametrize("name", ["/nonexistent/token", 5, "/"])
def test_unreadable_token_file_is_rejected(name):
    with pytest.raises(InvalidArgument) as caught:
        parse_settings(table() | {"admin_token_file": name}, member_id=1)
    assert caught.value.details["field"] == "admin_token_file"


def test_peer_flag_sets_the_local_members_address():
    settings = parse_settings({"cluster": "c"}, member_id=4, peer="127.0.0.1:7104", directory="d")
    assert settings.own.peer == "127.0.0.1:7104"
    assert parse_settings(table(), member_id=2, peer="127.0.0.1:1", directory="d").own.peer == "127.0.0.1:1"


def test_listen_address_can_be_set_globally_per_member_or_by_flag():
    wide = {"listen": "0.0.0.0:7101", "admin_listen": "0.0.0.0:7201"}
    settings = parse_settings(table() | wide, member_id=1)
    assert (settings.own.peer, settings.own.listen) == ("127.0.0.1:7101", "0.0.0.0:7101")
    assert (settings.own.admin, settings.own.admin_listen) == ("127.0.0.1:7201", "0.0.0.0:7201")
    assert settings.members[2].listen is None
    of_its_own = table() | wide
    of_its_own["members"]["1"]["listen"] = "10.0.0.1:7101"
    assert parse_settings(of_its_own, member_id=1).own.listen == "10.0.0.1:7101"
    assert parse_settings(of_its_own, member_id=1, listen="10.0.0.2:1").own.listen == "10.0.0.2:1"


def test_advertised_address_defaults_to_peer_host_and_listen_port():
    own = parse_settings(table(), member_id=1, redis_listen="0.0.0.0:6379").own
    assert (own.redis, own.redis_listen) == ("127.0.0.1:6379", "0.0.0.0:6379")


def test_listen_must_be_an_address():
    with pytest.raises(InvalidArgument, match=r"members\.1\.listen"):
        parse_settings(table() | {"listen": "everywhere"}, member_id=1)
