"""`tenure.open` and the CLI with each kind of store location."""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import urllib.request
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure.admin.invitation import build_invitation
from tenure.cli.app import app
from tenure.errors import CredentialsError, InvalidArgument, Unauthorized

SECRET = "sesame" * 6


def run(*arguments):
    done = CliRunner().invoke(app, arguments, catch_exceptions=False)
    return done.exit_code, done.output


def written(name, text, mode=0o600):
    Path(name).write_text(text)
    Path(name).chmod(mode)
    return name


def test_directory_in_tenure_url_works_for_open_and_the_cli(variables):
    variables(url='"data" ')
    with tenure.open(shared=True) as store, tenure.open(os.environ["TENURE_URL"], shared=True) as same:
        store["a"] = b"1"
        assert same["a"] == b"1"
        assert run("get", "a") == (0, "1\n")
    assert list(Path().iterdir()) == [Path("data")]
    variables(url="elsewhere")
    assert run("get", "a", "--url", "data") == run("get", "a", "--directory", "data") == (0, "1\n")
    assert run("get", "a")[0] == 1
    assert run("get", "a", "--url", "data", "--directory", "data")[0] == 2
    assert list(Path().iterdir()) == [Path("data")]


def test_password_can_come_from_the_url_a_file_or_the_environment(variables, caplog):
    with tenure.open("data", redis="127.0.0.1:0", redis_password="se@same") as member:
        address = member.engine.redis_address
        file = written("password", "se@same\n", 0o444)
        urls = [f"tenure://:se@same@{address}", f"redis://{address}/0?password_file={file}"]
        for count, url in enumerate(urls, 1):
            with tenure.open(url, shared=True, config=tenure.Config(reads="everywhere")) as store:
                assert store.increment("visits") == count
                assert "same" not in repr(store)
            assert run("get", "visits", "--url", url) == (0, f"{count}\n")
        variables(url=f"tenure://{address}", redis_password='"se@same"')
        with tenure.open() as store, pytest.raises(Unauthorized) as caught:
            store.get("visits")
        assert "TENURE_REDIS_PASSWORD has quotes" in caplog.text
        assert "se@same" not in caplog.text + str(caught.value)
        variables(redis_password_file=file)
        with tenure.open() as store:
            assert store["visits"] == b"2"
        assert run("get", "visits") == (0, "2\n")
        with pytest.raises(InvalidArgument, match="member_id: this argument configures a member"):
            tenure.open(member_id=1)


def test_tls_url_verifies_the_server_certificate(tmp_path):
    authority = Authority(tmp_path)
    issued = authority.issue()
    config = tenure.Config(certificate_file=issued.certificate, key_file=issued.key)
    with tenure.open("data", redis="127.0.0.1:0", config=config) as member:
        url = f"tenures://{member.engine.redis_address}"
        with tenure.open(f"{url}?ca_file={authority.certificate}") as store:
            store["a"] = b"1"
        assert run("get", "a", "--url", url, "--ca", str(authority.certificate)) == (0, "1\n")
        with tenure.open(url) as store, pytest.raises(CredentialsError):
            store.get("a")


def test_environment_variables_configure_a_three_member_cluster(variables, caplog):
    members = ",".join(f"{id}={address}" for id, address in free_addresses([1, 2, 3]).items())
    variables(cluster="'shop'", members=f"{members},learner", secret=SECRET, election_timeout_s=12, tells_address="No")
    with contextlib.ExitStack() as stack:
        stores = []
        for id in (1, 2, 3):
            variables(url=f"member-{id}", member_id=id)
            stores.append(stack.enter_context(tenure.open(config=tenure.Config(reads="everywhere"))))
        stores[0]["a"] = b"1"
        assert [store["a"] for store in stores] == [b"1"] * 3
        engine = stores[2].engine
        assert (engine.cluster, engine.member_id, engine.configuration().voters) == ("shop", 3, (1, 2))
        wanted = tenure.Config(reads="everywhere", election_timeout_s=12, tells_address=False, secret=SECRET)
        assert engine.config == wanted
        assert "sesame" not in f"{engine.config!r} {build_invitation('shop', 'member-3', engine.config)} {caplog.text}"
        with tenure.open("private") as other:
            assert (other.engine.member_id, other.engine.config) == (1, tenure.Config())


def test_member_with_a_different_secret_cannot_join(variables):
    members = ",".join(f"{id}={address}" for id, address in free_addresses([1, 2]).items())
    variables(cluster="shop", members=members, url="member-1", member_id=1, secret=SECRET)
    with tenure.open() as first:
        variables(url="member-2", member_id=2, secret="other" * 8)
        with tenure.open():
            assert not first.is_ready(timeout=1)
        variables(secret=SECRET)
        with tenure.open():
            assert first.is_ready(timeout=HANG_S)


def test_workers_that_disagree_on_the_secret_do_not_log_it(variables, caplog):
    variables(url="data", secret=SECRET)
    with tenure.open(shared=True):
        variables(secret=SECRET.upper())
        tenure.open(shared=True).close()
    assert "secret differs" in caplog.text
    assert "sesame" not in caplog.text.lower()


def test_open_accepts_a_tenure_serve_settings_file(variables):
    at = free_addresses(["peer", "redis", "admin"])
    Path("etc").mkdir()
    written("etc/password", "sesame")
    endpoints = "".join(f'{name} = "{address}"\n' for name, address in at.items())
    file = written(
        "etc/cluster.toml",
        f'cluster = "shop"\nredis_password_file = "password"\n[members.7]\n{endpoints}directory = "data"\n'
        "[config]\nsnapshot_every = 5\ncall_timeout_s = 20\n",
    )
    variables(snapshot_every=6)
    with tenure.open(file) as store:
        store["a"] = b"1"
        assert (store.engine.member_id, Path(store.engine.directory)) == (7, Path("etc/data").absolute())
        assert store.engine.config == tenure.Config(snapshot_every=6, call_timeout_s=20)
        assert run("get", "a", "--url", file) == (0, "1\n")
        assert run("get", "a", "--redis", at["redis"])[0] == 1  # no password given
        with urllib.request.urlopen(f"http://{at['admin']}/health", timeout=HANG_S) as answer:
            assert json.load(answer) == {"healthy": True}


def test_single_member_reads_redis_address_from_environment(variables):
    address = free_addresses([1])[1]
    variables(url="data", redis_listen=address, redis_password="sesame")
    with tenure.open() as store:
        store["a"] = b"1"
        assert run("get", "a", "--redis", address) == (0, "1\n")
    with tenure.open(Path("data").absolute()) as store:  # the cluster name is still the default
        assert store["a"] == b"1"


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"member_id": "shop-0"}, "TENURE_MEMBER_ID: 'shop-0' is not a whole number"),
        ({"members": "a:1,b:1"}, "TENURE_MEMBERS: expected 1=host:port"),
        ({"members": "1=a:1,1=b:1"}, "the same id"),
        ({"members": "1=a:1,2=b:1", "cluster": "shop"}, "set TENURE_MEMBER_ID"),
        ({"members": "1=a:1,redis=a:2,2=b:1,redis=b:2", "cluster": "shop"}, "set TENURE_URL .* tenure://a:2,b:2$"),
        ({"members": "1=a:1"}, "needs a name"),
        ({"reads": "fast"}, "reads: 'fast'"),
        ({"secret": "sesame"}, "shorter than 32 characters"),
    ],
)
def test_invalid_environment_variable_is_named_in_the_error(values, cause, variables):
    variables(url="data", **values)
    with pytest.raises(InvalidArgument, match=cause) as caught:
        tenure.open()
    assert "sesame" not in str(caught.value)


def test_member_variables_without_tenure_url_cause_a_warning_for_an_existing_store(variables, caplog):
    tenure.open("data").close()
    variables(members="1=127.0.0.1:1,2=127.0.0.1:2", member_id=2)
    with tenure.open("data") as store:
        assert store.engine.member_id == 1
    assert "TENURE_MEMBER_ID, TENURE_MEMBERS are ignored" in caplog.text


def test_a_mistyped_variable_causes_a_warning(variables, caplog):
    variables(url="data", memberid=2)
    tenure.open().close()
    assert "TENURE_MEMBERID: did you mean TENURE_MEMBER_ID?" in caplog.text


def test_world_readable_docker_secret_file_is_accepted_with_a_warning(variables, caplog):
    variables(url="data", secret_file=written("secret", SECRET, 0o444))
    with tenure.open() as store:
        assert store.engine.config.members_are_known
    assert "every user of this machine can read secret" in caplog.text


def test_remote_url_does_not_import_the_engine():
    program = "import sys, tenure; tenure.open('tenure://127.0.0.1:1'); print('tenure.engine.native' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=HANG_S) == "False\n"


def test_is_ready_returns_false_without_a_majority(caplog):
    endless = replace(STABLE, call_timeout_s=3600)  # only the per-call timeout can expire
    with LocalCluster(3, redis=True, config=endless) as cluster:
        follower = cluster.followers[0]
        with tenure.open(f"tenure://{follower.engine.redis_address}", config=endless) as remote:
            assert follower.is_ready(timeout=HANG_S)
            for id in set(cluster.engines) - {follower.engine.member_id}:
                cluster.kill(id)
            answers = [follower.is_ready(timeout=0.1), asyncio.run(remote.aio.is_ready(timeout=0.1))]
            assert answers == [False, False]
    assert not follower.is_ready()
    assert caplog.text.count("the store is not ready: ") == 3
