"""Commands refuse a member of another cluster than the one that the user has named, and keep its credentials apart."""

import subprocess
import uuid
from pathlib import Path
from subprocess import PIPE

import pytest
import redis
from tests.harness.named_clusters import TIMEOUT, address, run, write_settings
from tests.harness.processes import TENURE
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S
from tests.integration.cli.processes import environment

import tenure
from tenure.cli.credential_files import create_private
from tenure.errors import Unauthorized

PASSWORD, TOKEN = "the-password-of-live", "the-admin-token-of-live"
COMMANDS = [
    "delete price --url {}",
    "backup out.rdb --url {}",
    "export {} out.rdb",
    "members list --url {}",
    "snapshot --url {}",
    "status --url {}",
]


@pytest.fixture
def ports(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return {"redis": address(), "admin": address()}


@pytest.fixture
def live(ports):
    with tenure.open(write_settings("live.toml", "live", **ports), config=STABLE) as store:
        store["price"] = b"7"
        yield store


@pytest.mark.parametrize("command", COMMANDS)
def test_file_of_a_stopped_cluster_does_not_reach_another_on_the_same_ports(live, ports, command):
    done = run(*command.format(write_settings("trial.toml", "trial", **ports)).split())
    assert done.exit_code != 0
    assert 'belongs to the cluster "live", but trial.toml names "trial"' in done.output
    assert (live["price"], Path("out.rdb").exists()) == (b"7", False)


@pytest.mark.parametrize("name", ["mymaster", "shop", str(uuid.UUID(int=0xABC)).upper()])
def test_any_spelling_of_the_right_name_is_accepted(ports, name):
    with tenure.open(write_settings("own.toml", name, **ports), config=STABLE):
        write_settings("same.toml", str(tenure.engine._directory.cluster_name.cluster_uuid(name)), **ports)
        for file in ("own.toml", "same.toml"):
            assert run("set", "price", "7", "--url", file, *TIMEOUT).exit_code == 0
            assert run("members", "list", "--url", file, *TIMEOUT).exit_code == 0


def test_command_works_for_a_user_that_may_not_ask_for_the_name(live, ports):
    with redis.Redis.from_url(f"redis://{ports['redis']}") as client:
        client.execute_command("ACL", "SETUSER", "default", "-@dangerous")
    assert run("get", "price", "--url", "live.toml", *TIMEOUT).stdout == "7\n"


def test_page_that_starts_in_an_outage_ends_when_another_cluster_answers(ports):
    command = [*TENURE, "page", "--port", "0", "--url", write_settings("trial.toml", "trial", **ports)]
    with subprocess.Popen(command, env=environment(), stdout=PIPE, stderr=PIPE, text=True) as page:
        try:
            assert page.stdout.readline().startswith("http://")
            with tenure.open(write_settings("live.toml", "live", **ports), config=STABLE):
                _, errors = page.communicate(timeout=HANG_S)
        finally:
            page.kill()
    assert (page.returncode, 'belongs to the cluster "live"' in errors) == (1, True)


def test_file_without_addresses_does_not_open_the_directory_of_another_cluster(ports):
    with tenure.open("data") as store:
        store["price"] = b"7"
    done = run("delete", "price", "--url", write_settings("trial.toml", "trial", directory="data"))
    assert 'belongs to the cluster "tenure"' in done.stderr
    assert run("get", "price", "--url", "data").stdout == "7\n"


@pytest.mark.parametrize("url", ["trial.toml", "trial", "tenure://{redis}", "postgresql://app@127.0.0.1:1/shop"])
def test_address_variables_must_lead_to_the_store_in_the_url_variable(live, ports, monkeypatch, url):
    own = {"redis": address(), "admin": address()}
    with tenure.open(write_settings("trial.toml", "trial", **own), config=STABLE):
        for name, value in {"url": url.format(**own), **ports}.items():
            monkeypatch.setenv(f"TENURE_{name.upper()}", value)
        for command in (["delete", "price"], ["backup", "out.rdb"]):
            done = run(*command, *TIMEOUT)
            assert done.exit_code != 0
            assert "unset one of the two variables" in done.stderr
        assert (live["price"], Path("out.rdb").exists()) == (b"7", False)
        assert run("get", "price", "--redis", ports["redis"], *TIMEOUT).stdout == "7\n"


@pytest.mark.parametrize("url", ["live.toml", "live", "tenure://{redis}"])
def test_address_variables_may_name_a_member_that_is_not_listed(live, ports, monkeypatch, url):
    monkeypatch.setenv("TENURE_URL", url.format(**ports))
    for name, listed in ports.items():
        monkeypatch.setenv(f"TENURE_{name.upper()}", listed.replace("127.0.0.1", "localhost"))
    assert run("get", "price", *TIMEOUT).stdout == "7\n"
    assert run("backup", "out.rdb", *TIMEOUT).exit_code == 0


@pytest.fixture
def credentials_of_live(ports, monkeypatch):
    def export():
        monkeypatch.setenv("TENURE_URL", write_settings("live.toml", "live", redis=address()))
        monkeypatch.setenv("TENURE_REDIS_PASSWORD", PASSWORD)
        monkeypatch.setenv("TENURE_ADMIN_TOKEN", TOKEN)

    return export


def test_credentials_in_variables_are_not_sent_to_another_store(ports, credentials_of_live):
    """The other store would accept them, so each success would prove that they were sent."""
    with tenure.open("trial", cluster="trial", redis_password=PASSWORD, admin_token=TOKEN, config=STABLE, **ports):
        credentials_of_live()
        file, url = write_settings("trial.toml", "trial", **ports), f"tenure://{ports['redis']}"
        for command in (f"keys --url {file}", f"keys --url {url}", f"export {file} out.rdb", f"export {url} out.rdb"):
            done = run(*command.split())
            assert (done.exit_code != 0, "auth" in done.stderr.lower()) == (True, True), command
        assert "token is missing" in run("backup", "out.rdb", "--url", file).stderr
        with tenure.open(url, config=STABLE) as store, pytest.raises(Unauthorized):
            store.get("price")


def test_another_store_gets_the_credentials_in_its_own_file(ports, credentials_of_live):
    for name in ("password", "token"):
        create_private(Path(name), f"the-own-{name}-of-trial")
    file = write_settings(
        "trial.toml", "trial", 'redis_password_file = "password"\nadmin_token_file = "token"', **ports
    )
    credentials_of_live()
    with tenure.open(file, config=STABLE):
        assert run("keys", "--url", file, *TIMEOUT).exit_code == 0
        assert run("backup", "out.rdb", "--url", file, *TIMEOUT).exit_code == 0
        assert run("members", "list", "--admin", ports["admin"], "--token-file", "token", *TIMEOUT).exit_code == 0
