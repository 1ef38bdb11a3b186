"""Where `tenure page` and the admin commands find the admin token."""

import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_port
from tests.harness.processes import TENURE, Process
from tests.harness.waiting import HANG_S

import tenure
from tenure.admin.client import exchange
from tenure.cli.app import app

SOURCES = ["--token-file", "TENURE_ADMIN_TOKEN", "TENURE_ADMIN_TOKEN_FILE", "admin_token_file"]  # by precedence
TOKEN = "correct-horse-battery-staple"
UNUSABLE = {"missing": None, "empty": "", "curly quotes": f"\u201c{TOKEN}\u201d", "two lines": f"# new\n{TOKEN}"}


@pytest.fixture
def admin():
    return f"127.0.0.1:{free_port()}"


@pytest.fixture
def configure(monkeypatch, admin):
    """Return a function that writes `cluster.toml`, puts a token in each given source, and returns the options."""

    def apply(tokens):
        options, settings = [], f'cluster = "tenure"\ndirectory = "data"\n[members.1]\nadmin = "{admin}"\n'
        for source, token in tokens.items():
            file = f"file-{SOURCES.index(source)}"
            if token is not None:
                Path(file).write_text(token, encoding="utf-8")
            if source == "--token-file":
                options = [source, file]
            elif source == "admin_token_file":
                settings = f'{source} = "{file}"\n{settings}'
            else:
                monkeypatch.setenv(source, file if source.endswith("_FILE") else token)
        Path("cluster.toml").write_text(f'{settings}peer = "127.0.0.1:0"\n')
        return options

    return apply


def with_wrong_fallbacks(source):
    return dict.fromkeys(SOURCES[SOURCES.index(source) :], TOKEN.upper()) | {source: TOKEN}


def page(*options):
    command = [*TENURE, "page", "--url", "cluster.toml", "--port", 0, *options]
    return Process(command, log=Path("log"), stdout=subprocess.PIPE, text=True)


@pytest.mark.parametrize("source", SOURCES)
def test_page_command_requires_the_highest_precedence_token(configure, source):
    tenure.open("data").close()
    with page(*configure(with_wrong_fallbacks(source))) as process:
        address = process.read_line().split("/")[2]
        for token, status in [(None, 401), (TOKEN.upper(), 401), (TOKEN, 200)]:
            assert exchange(address, "POST", "/page/keys", {}, timeout=HANG_S, token=token)[0] == status


@pytest.mark.parametrize("source", SOURCES[:3])
def test_admin_command_sends_the_highest_precedence_token(configure, admin, source):
    with tenure.open("data", admin=admin, admin_token=TOKEN):
        options = configure(with_wrong_fallbacks(source))
        for target in (f"--admin={admin}", "--url=cluster.toml"):
            done = CliRunner().invoke(app, ["members", "list", target, *options])
            assert done.exit_code == 0, done.output


@pytest.mark.parametrize("source", SOURCES[2:])
@pytest.mark.parametrize("fault", UNUSABLE)
def test_invalid_token_file_is_fatal_only_when_serving_the_admin_page(configure, admin, source, fault):
    with tenure.open("data", admin=admin) as store:
        store["key"] = b"value"
        configure({source: UNUSABLE[fault]})
        for command in (["status"], ["members", "list"]):
            done = CliRunner().invoke(app, [*command, "--url=cluster.toml", "--timeout=60"])
            assert done.exit_code == 0, done.output
            assert done.stderr.count(f"warning: {source}: ") == 1
    with page() as process:
        assert process.stdout.readline() == ""
        assert process.wait(HANG_S) == 1
    assert f"tenure: {source}: " in Path("log").read_text()


@pytest.mark.parametrize("command", ["status", "members list", "backup out"])
@pytest.mark.parametrize("ending", ["\r", "\n", "\u201d"])
def test_malformed_token_is_reported_without_being_printed(admin, variables, command, ending):
    with tenure.open("data", admin=admin):
        variables(admin=admin, admin_token=TOKEN + ending)
        done = CliRunner().invoke(app, command.split())
    assert done.exit_code == 1
    assert "the admin token contains" in done.output
    assert TOKEN not in done.output
