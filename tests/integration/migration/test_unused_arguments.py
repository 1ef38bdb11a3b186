"""A command refuses an argument that it would not obey, before it changes anything."""

import pytest

from .jumps import run


@pytest.mark.parametrize("suffix", ["/2", "/2/", "?db=2", "/0?db=2", "/cache"])
@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize("command", [["import"], ["import", "--follow"], ["export"]], ids=" ".join)
def test_url_that_names_a_database_is_refused(member, command, position, suffix):
    member("SET config ours")
    urls = [member.url, member.url]
    urls[position] += suffix
    assert "--skip-database" in run(*command, *urls, "--replace", code=2).output
    assert member("KEYS *") == [b"config"]


@pytest.mark.parametrize("suffix", ["/", "/0", "?db=0"])
def test_url_with_database_zero_copies_every_database(start, member, suffix):
    source = start()
    source("SET colour green")
    source("COPY colour colour DB 3")
    assert "2 keys copied" in run("import", source.url + suffix, member.url + suffix).output


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("import http://127.0.0.1:1 http://127.0.0.1:2", "--drop-field-ttls"),
        ("export http://127.0.0.1:1 http://127.0.0.1:2", "--drop-field-ttls"),
        ("backup saved --url data", "--admin=127.0.0.1:1"),
        ("backup saved --url data", "--token-file=file"),
        ("restore file postgresql://127.0.0.1:1/shop", "--one-group"),
        ("get key --url tenure://127.0.0.1:1", "--ca=file"),
        ("get key --directory data", "--password-file=file"),
        ("get key --url postgresql://127.0.0.1:1/shop", "--password-file=file"),
        ("serve --check --cluster shop --id 1 --peer 127.0.0.1:1 --directory data", "--learner"),
        ("serve --check --cluster shop --id 1 --peer 127.0.0.1:1 --directory data", "--join-timeout=5"),
        ("bench --groups", "--short"),
        ("bench --redis-types", "--busy-poll=20"),
        ("demo --seconds 3", "--how=kill"),
        ("demo --fail-leader --url postgresql://127.0.0.1:1/shop", "--how=pause"),
    ],
)
def test_option_that_would_have_no_effect_is_refused(tmp_path, monkeypatch, line, option):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    (tmp_path / "file").write_text("contents")
    assert f"Error: {option.partition('=')[0]} " in run(*line.split(), option, code=2).output
