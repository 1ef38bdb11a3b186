"""Which members a command addresses if `TENURE_MEMBERS` is set beside the settings file that it names."""

import pytest

from tenure._configuration.locations import SettingsFile
from tenure.cli.named_settings import command_settings
from tenure.errors import InvalidArgument

STAGING = '[members.1]\npeer = "staging:1"\nredis = "staging:2"\n'


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TENURE_URL", raising=False)
    monkeypatch.setenv("TENURE_MEMBERS", "1=live:1,redis=live:2")
    (tmp_path / "a.toml").write_text(STAGING)
    return SettingsFile(tmp_path / "a.toml")


@pytest.mark.parametrize(
    ("text", "url", "address"),
    [
        (STAGING, "data", "staging:2"),
        (STAGING, "a.toml", "live:2"),
        (STAGING, "./a.toml", "live:2"),
        (STAGING, '"a.toml"', "live:2"),
        ('cluster = "shop"', "data", "live:2"),
        ('[members.1]\npeer = "live:1"', "data", "live:2"),
    ],
)
def test_variable_is_ignored_only_if_it_lists_another_store(file, monkeypatch, text, url, address):
    file.path.write_text(text)
    monkeypatch.setenv("TENURE_URL", url)
    assert command_settings(file, must_be_certain=True)["members"]["1"]["redis"] == address


def test_conflict_without_a_url_is_refused_or_reported(file, capsys):
    with pytest.raises(InvalidArgument, match="lists other members"):
        command_settings(file, must_be_certain=True)
    assert command_settings(file)["members"]["1"]["redis"] == "live:2"
    assert "using TENURE_MEMBERS" in capsys.readouterr().err
