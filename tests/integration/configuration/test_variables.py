"""Every environment variable either takes effect or causes a warning."""

from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S

import tenure
from tenure._configuration import setting_warnings
from tenure._configuration.locations import location_of
from tenure._configuration.members import resolve_member
from tenure.cli.app import app
from tenure.engine._arguments import MemberArguments
from tenure.errors import ForeignCluster, InvalidArgument

PAIR = "1=127.0.0.1:1,2=127.0.0.1:2"
FILE = 'cluster = "{}"\n[members.1]\npeer = "127.0.0.1:1"\ndirectory = "data"\n[config]\n{}\n'


def resolved(value=None, **given):
    """Return the resolved member arguments and any warnings."""
    with setting_warnings.collect_warnings() as messages:
        _, arguments = resolve_member(location_of(value), MemberArguments(**given))
    return arguments, "\n".join(messages)


@pytest.mark.parametrize("spelling", ["{}/data", "./data/", "link", "~/data", "other/../data"])
def test_variables_apply_to_any_equivalent_directory_path(spelling, variables, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    Path("link").symlink_to("data")
    Path("other").mkdir()
    variables(url="data", cluster="shop", members=PAIR, member_id=2)
    arguments, said = resolved(spelling.format(tmp_path))
    assert (arguments.cluster, arguments.member_id, len(arguments.members), said) == ("shop", 2, 2, "")


def test_standalone_store_can_grow_into_a_cluster_as_documented(variables, caplog):
    with tenure.open("data") as store:
        store["a"] = b"1"
    at = free_addresses([1, 2])
    variables(url="data", members=f"1={at[1]},2={at[2]}", member_id=1, cluster="shop", call_timeout_s=HANG_S)
    with pytest.raises(ForeignCluster):
        tenure.open()
    variables(cluster="tenure")
    with tenure.open("./data") as first:
        assert "is the only voter of its cluster" in caplog.text
        variables(url="second", member_id=2)
        with tenure.open("./second") as second:
            first.engine.add_voter(2, at[2])
            assert second["a"] == b"1"
    variables(url="data", member_id=1)
    assert resolved("./data")[1] == ""


def test_url_appended_to_a_directory_path_is_rejected(variables, tmp_path):
    variables(url="tenure://:sesame@a:1")
    with pytest.raises(InvalidArgument, match="joined it to a folder"):
        tenure.open(tmp_path / "tenure://:sesame@a:1")
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize(
    ("values", "given", "warning"),
    [
        ({"max_memory_bytes": 9}, {}, "TENURE_MAX_MEMORY_BYTES is ignored, since the program opens the directory"),
        ({"url": "other"}, {}, "TENURE_URL is ignored"),
        (
            {"url": "data", "cluster": "a"},
            {"cluster": "b"},
            "TENURE_CLUSTER is ignored, since the program passes a different value",
        ),
        (
            {"url": "data", "member_id": 2},
            {"member_id": 3},
            "TENURE_MEMBER_ID is ignored, since the program passes a different value",
        ),
        ({"url": "data", "reads": "lease"}, {"config": tenure.Config(reads="everywhere")}, "TENURE_READS is ignored"),
        ({"url": "data", "redis_password": "a"}, {}, "TENURE_REDIS_PASSWORD is ignored, since the member has no"),
        ({"url": "data", "admin": "127.0.0.1:1"}, {}, "TENURE_ADMIN is ignored, since the member has no admin"),
        ({"url": "data", "max_memory": 9}, {}, "did you mean TENURE_MAX_MEMORY_BYTES?"),
        ({"url": "data", "colour": "red"}, {}, "does not read TENURE_COLOUR"),
    ],
)
def test_ignored_variable_causes_a_warning(values, given, warning, variables):
    variables(**values)
    said = resolved("data", **given)[1]
    assert warning in said
    assert "\n" not in said


def test_variables_used_by_one_store_cause_no_warning_for_another(variables):
    variables(url="data", cluster="shop", reads="everywhere", redis_listen="127.0.0.1:1", redis_password="pa$$#1")
    assert [resolved(None, cluster="shop")[1], resolved("private")[1]] == ["", ""]


def test_remote_url_and_serve_warn_about_ignored_variables(variables, caplog):
    variables(url="tenure://:a@127.0.0.1:1", reads="everywhere", redis_password="b", ca="file")
    tenure.open().close()
    for name in ("READS", "REDIS_PASSWORD", "CA"):
        assert f"TENURE_{name} is ignored" in caplog.text
    caplog.clear()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tenure.cli.serve.SignalQueue", lambda: None)
        patch.setattr("logging.basicConfig", lambda **_: None)
        Path("a.toml").write_text(FILE.format("shop", ""))
        assert CliRunner().invoke(app, ["serve", "a.toml", "--check"]).exit_code == 0
    assert "TENURE_READS is ignored, since `tenure serve`" in caplog.text


@pytest.mark.parametrize(
    "text", ["${SESAME}", "$SESAME", "$(sesame)", "{{ sesame }}", "%SESAME%", "<sesame>", "sesame # ours"]
)
def test_placeholder_or_comment_in_a_value_is_kept_with_a_warning(text, variables):
    Path("a.toml").write_text(FILE.format(text, ""))
    results = {"a.toml: cluster": resolved("a.toml"), "the argument cluster": resolved("data", cluster=text)}
    variables(url="data", cluster=text)
    results["TENURE_CLUSTER"] = resolved()
    for name, (arguments, said) in results.items():
        assert arguments.cluster == text
        assert said.startswith(f"{name} seems to")
        assert "sesame" not in said.lower()


def test_placeholder_in_a_url_password_causes_a_warning(variables, caplog):
    variables(url="tenure://:$PASSWORD@a:1")
    assert location_of(None).password == "$PASSWORD"
    assert "TENURE_URL seems to contain a placeholder" in caplog.text


@pytest.mark.parametrize(
    ("text", "size"),
    [("512MB", 512 * 10**6), ("512Mi", 512 << 20), ("512 mib", 512 << 20), ("1.5G", 15 * 10**8), ("4096B", 4096)],
)
def test_size_suffixes_are_parsed_in_files_and_variables(text, size, variables):
    Path("A.TOML").write_text(FILE.format("shop", f'max_memory_bytes = "{text}"'))
    assert resolved("A.TOML")[0].config.max_memory_bytes == size
    variables(url="data", max_memory_bytes=text)
    assert resolved()[0].config.max_memory_bytes == size


def test_quoted_duration_is_parsed_as_a_number():
    Path("a.toml").write_text(FILE.format("shop", 'election_timeout_s = "1.5"'))
    assert resolved("a.toml")[0].config.election_timeout_s == 1.5


@pytest.mark.parametrize("text", ["1,5GB", "half", "-1MB", "0MB", "5iB"])
def test_invalid_size_is_rejected(text, variables):
    variables(url="data", max_memory_bytes=text)
    with pytest.raises(InvalidArgument, match=r"max_memory_bytes: .* is not a positive whole number"):
        resolved()
