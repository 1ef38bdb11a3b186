"""A member uses or refuses each credential, reloads its files, and gives its data to nobody who lacks one."""

import contextlib
import uuid
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis
from tests.harness.certificates import Authority
from tests.harness.named_clusters import address, run, write_settings
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.admin.endpoints import ask
from tests.integration.cli.processes import Served

import tenure
import tenure.admin
from tenure import Config
from tenure.adapters import dynamodb
from tenure.cli.credential_files import create_private, replace_atomically
from tenure.errors import CredentialsError, InvalidArgument, Unauthorized

OLD, NEW = "the-old-credential-" * 2, "the-new-credential-" * 2


def private(name, text=OLD):
    create_private(Path(name), text)
    return name


def endpoint(admin):
    return SimpleNamespace(port=int(admin.rpartition(":")[2]))


def accepts_password(at, password):
    with tenure.connect(at, password=password, timeout=HANG_S) as store, contextlib.suppress(Unauthorized):
        return store.get("missing") is None
    return False


def accepts_token(at, token):
    return ask(endpoint(at), "/v1/members", headers={"Authorization": f"Bearer {token}"})[0] == 200


@contextlib.contextmanager
def served(file):
    member = Served(file, log=Path("log"))
    try:
        yield
    finally:
        member.clean_up()


@pytest.mark.parametrize(
    "start",
    [served, tenure.open, partial(tenure.open, shared=True)],
    ids=["serve", "open", "shared"],
)
def test_password_and_token_files_in_variables_are_used_and_reloaded(variables, start):
    at, admin = address(), address()
    variables(redis_password_file=private("password"), admin_token_file=private("token"))
    with start(write_settings("shop.toml", "shop", redis=at, admin=admin)):
        assert [accepts_password(at, password) for password in (None, OLD, NEW)] == [False, True, False]
        assert [accepts_token(admin, token) for token in (OLD, NEW)] == [True, False]
        replace_atomically(Path("token"), "short")
        assert accepts_token(admin, OLD), "an unusable file changes nothing"
        with tenure.connect(at, password=OLD, timeout=HANG_S) as signed_in:
            signed_in["price"] = b"7"
            for file in ("password", "token"):
                replace_atomically(Path(file), NEW)
            wait_until(lambda: accepts_password(at, NEW))
        assert [accepts_password(at, OLD), accepts_token(admin, OLD), accepts_token(admin, NEW)] == [False, False, True]


@pytest.mark.parametrize(("cluster", "takes_password"), [("shop", True), ("yesterday", False)])
def test_serve_takes_the_password_file_only_for_the_cluster_in_the_url_variable(variables, cluster, takes_password):
    """The manual serves a restored backup beside the live cluster, and imports from it without a password."""
    variables(url=write_settings("live.toml", "shop", redis=address()), redis_password_file=private("password"))
    with served(write_settings("other.toml", cluster, redis=(at := address()))):
        assert accepts_password(at, None) is not takes_password
    assert ("TENURE_REDIS_PASSWORD_FILE is ignored" in Path("log").read_text()) is not takes_password


def test_recovered_member_of_the_file_in_the_url_variable_keeps_the_password_file(variables):
    variables(url=write_settings("shop.toml", "shop", redis=address()), redis_password_file=private("password"))
    done = run("serve", "--check", "shop.toml", "--cluster", str(uuid.uuid4()))
    assert (done.exit_code, done.stderr) == (0, "")


def test_worker_that_starts_after_a_reload_agrees_with_the_running_member(variables, caplog):
    variables(url="data", redis_listen=address(), redis_password_file=private("password"))
    with tenure.open(shared=True):
        replace_atomically(Path("password"), NEW)
        tenure.open(shared=True).close()
    assert "differs" not in caplog.text


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("redis_password", {"redis": "127.0.0.1:0"}),
        ("redis_password_file", {"redis": "127.0.0.1:0"}),
        ("admin_token", {"admin": "127.0.0.1:0"}),
        ("certificate_file", {"admin": "127.0.0.1:0"}),
        ("secret", {"cluster": "shop", "members": {1: "127.0.0.1:1", 2: "127.0.0.1:2"}}),
    ],
)
def test_port_does_not_open_without_the_credential_in_an_ignored_variable(variables, name, arguments):
    variables(**{name: OLD})
    with pytest.raises(InvalidArgument, match=f"TENURE_{name.upper()}: .* set TENURE_URL to this directory"):
        tenure.open("data", **arguments)
    tenure.open("data").close()


def test_serve_refuses_a_secret_that_it_would_ignore(variables):
    variables(secret=OLD)
    flags = ["--id=1", "--cluster=shop", "--directory=data", "--member=1=127.0.0.1:1", "--member=2=127.0.0.1:2"]
    done = run("serve", "--check", *flags)
    assert (done.exit_code, "TENURE_SECRET: " in done.stderr) == (2, True)
    assert run("serve", "--check", *flags, "--secret-file", private("secret")).exit_code == 0


@pytest.mark.parametrize(
    "text", ["${THE_PASSWORD_FROM_OUR_VAULT_OF_SECRETS}", "{{ the.password.from.our.vault.of.secrets }}"]
)
@pytest.mark.parametrize("name", ["redis_password", "admin_token", "secret"])
def test_placeholder_is_refused_as_a_credential(variables, name, text):
    ports = {"redis": address(), "admin": address()}
    with pytest.raises(InvalidArgument, match="is a placeholder"):
        tenure.open("data", **ports, **({"config": Config(secret=text)} if name == "secret" else {name: text}))
    for in_file, in_variable in ((private("file", text), ""), ("", text)):
        variables(url="data", **{f"{name}_file": in_file, name: in_variable})
        with pytest.raises(InvalidArgument, match="is a placeholder"):
            tenure.open(**ports)


def test_placeholder_is_refused_in_a_file_of_access_keys():
    file = private("keys", "[shop]\naws_access_key_id = AKIASHOP\naws_secret_access_key = ${SECRET}\n")
    with tenure.open("data") as store, pytest.raises(CredentialsError, match="is a placeholder"):
        dynamodb.serve(store, "127.0.0.1:0", keys_file=file).close()


@pytest.mark.parametrize(("keys", "cause"), [({}, "is empty"), ({"AKIASHOP": "${SECRET}"}, "is a placeholder")])
def test_access_keys_that_would_protect_nothing_are_refused(keys, cause):
    with tenure.open("data") as store:
        with pytest.raises(InvalidArgument, match=cause):
            dynamodb.Application(store, keys=keys)
        with pytest.raises(InvalidArgument, match=cause):
            dynamodb.serve(store, "127.0.0.1:0", keys=keys).close()


def test_password_may_contain_what_looks_like_a_placeholder():
    with tenure.open("data", redis=(at := address()), redis_password="7f${x}9"):
        assert accepts_password(at, "7f${x}9")


@pytest.mark.parametrize("flags", [(), ("--admin-token-file", "token")])
def test_world_readable_token_file_is_refused(flags):
    Path(private("token")).chmod(0o644)
    file = write_settings("shop.toml", "shop", "" if flags else 'admin_token_file = "token"', admin=address())
    done = run("serve", "--check", file, *flags)
    assert (done.exit_code, "chmod 600 token" in done.stderr) == (2, True)


def assert_data_is_withheld(port):
    status, answer = ask(port, "/page/keys", {})
    assert (status, "need an admin token" in answer["error"]["message"]) == (403, True)
    assert ask(port, "/v1/backup", {})[0] == 403
    assert ask(port, "/status")[0] == 200
    wait_until(lambda: ask(port, "/health")[0] == 200)


@pytest.mark.parametrize("shared", [False, True])
def test_endpoints_without_a_token_withhold_data_that_needs_a_password(shared):
    at, admin = address(), address()
    with tenure.open("data", redis=at, redis_password=OLD, admin=admin, shared=shared, config=STABLE) as store:
        assert_data_is_withheld(endpoint(admin))
        with tenure.connect(at, password=OLD, timeout=HANG_S) as client:
            for source, status in ((store, 200), (client, 501)):  # a client has no copy of the keys to list
                with tenure.admin.serve(source) as server:
                    assert_data_is_withheld(server)
                with tenure.admin.serve(source, token=NEW) as server:
                    assert ask(server, "/page/keys", {}, {"Authorization": f"Bearer {NEW}"})[0] == status


def test_replicated_password_protects_the_admin_endpoint_too():
    at, admin = address(), address()
    with tenure.open("data", redis=at, admin=admin, config=STABLE), redis.Redis.from_url(f"redis://{at}") as client:
        assert ask(endpoint(admin), "/page/keys", {})[0] == 200
        client.execute_command("ACL", "SETUSER", "default", f">{OLD}")
        assert_data_is_withheld(endpoint(admin))


def test_access_keys_of_an_embedded_dynamodb_endpoint_protect_the_admin_endpoint():
    admin, other_admin = address(), address()
    with (
        tenure.open("data", admin=admin, config=STABLE) as store,
        tenure.open("other", admin=other_admin, config=STABLE),
    ):
        with dynamodb.serve(store, "127.0.0.1:0"):
            assert ask(endpoint(admin), "/page/keys", {})[0] == 200
        with dynamodb.serve(store, "127.0.0.1:0", keys={"id": OLD}):
            assert_data_is_withheld(endpoint(admin))
            assert ask(endpoint(other_admin), "/page/keys", {})[0] == 200


def certified(id, authority, trusted):
    """Give a member a certificate from `authority`, make it trust `trusted`, and return its settings."""
    issued = authority.issue(f"member-{id}")
    files = {"certificate_file": [issued.certificate], "key_file": [issued.key]}
    for name, parts in (files | {"authority_file": [one.certificate for one in trusted]}).items():
        path = Path(f"{name}-{id}")
        (replace_atomically if path.exists() else create_private)(path, "".join(Path(p).read_text() for p in parts))
    return Config(call_timeout_s=HANG_S, **{name: f"{name}-{id}" for name in (*files, "authority_file")})


def test_removing_an_authority_disconnects_the_members_that_it_has_signed(tmp_path):
    old, new = Authority(tmp_path / "old", "old"), Authority(tmp_path / "new", "new")
    members = {id: address() for id in (1, 2, 3)}
    with contextlib.ExitStack() as stack:
        first, _, _ = (
            stack.enter_context(
                tenure.open(
                    str(id), cluster="shop", member_id=id, members=members, config=certified(id, signer, [old, new])
                )
            )
            for id, signer in {1: new, 2: new, 3: old}.items()
        )

        def connected():
            return {peer.id for peer in first.engine.peers() if peer.connected}

        wait_until(lambda: connected() == {2, 3})
        for id in (1, 2):
            replace_atomically(Path(f"authority_file-{id}"), Path(new.certificate).read_text())
        wait_until(lambda: connected() == {2})


def test_bundle_of_authorities_needs_a_secret(tmp_path):
    authority = Authority(tmp_path)
    config = certified(1, authority, [authority] * 9)
    with pytest.raises(CredentialsError, match=r"lists 9 authorities.* set secret_file"):
        tenure.open("data", config=config)
    files = {name: getattr(config, name) for name in ("certificate_file", "key_file", "authority_file")}
    tenure.open("data", config=Config(secret=OLD, **files)).close()
