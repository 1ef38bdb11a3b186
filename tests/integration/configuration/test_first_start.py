"""What a member reports when it first starts on a real network: missing credentials, and addresses that cannot work."""

import logging
import socket
from pathlib import Path
from unittest import mock

import pytest
from tests.harness.certificates import Authority, openssl
from tests.harness.names import own_names
from tests.harness.ports import free_port, free_ports
from tests.integration.cli.processes import tenure as command

import tenure
from tenure import replicated
from tenure.errors import AddressUnavailable, CredentialsError, InvalidArgument

SECRET = "s" * 32
CREDENTIALS = ("secret_file", "certificate_file", "key_file", "redis_password_file", "admin_token_file")
ADVICE = ("`tenure init`", "`tenure secret`")


class Counter:
    value = 0

    @replicated.command
    def add(self):
        self.value += 1


def write_settings(*ports, host="0.0.0.0", top=""):
    """Write the settings for one member, with a peer port and the other `ports` on `host`."""
    peer = free_port()
    lines = ['cluster = "shop"', top, "[members.1]", 'directory = "data"', f'peer = "127.0.0.1:{peer}"']
    lines += [f'listen = "{host}:{peer}"', *(f'{name} = "{host}:{free_port()}"' for name in ports)]
    Path("shop.toml").write_text("\n".join(lines))
    return "shop.toml"


def files():
    return sorted(map(str, Path().rglob("*")))


@pytest.mark.parametrize("options", [{}, {"shared": True}, {"shared": True, "keeper": True}], ids=str)
@pytest.mark.parametrize("has_directory", [False, True])
def test_open_names_all_missing_credentials_and_writes_nothing(options, has_directory, caplog):
    file = write_settings("redis", "admin")
    if has_directory:
        Path("data").mkdir()
    before = files()
    with pytest.raises(InvalidArgument) as caught:
        tenure.open(file, **options)
    assert [word for word in (*CREDENTIALS, *ADVICE) if word not in str(caught.value)] == []
    assert caught.value.details["field"] == "insecure"
    assert files() == before
    assert "keeper" not in caplog.text  # the keeper failed for the same reason


def test_replicated_names_all_missing_credentials_and_writes_nothing():
    with pytest.raises(InvalidArgument, match=r"secret_file, certificate_file .* argument admin_token") as caught:
        replicated.Replicated(Counter, "data", listen="0.0.0.0:0", admin="0.0.0.0:0")
    assert caught.value.details["field"] == "insecure"
    assert files() == []


@pytest.mark.parametrize("options", [[], ["--check"]], ids=str)
def test_serve_names_all_missing_credentials_and_writes_nothing(options):
    done = command("serve", write_settings("redis", "dynamodb", "admin"), *options)
    assert done.returncode == 2
    assert [word for word in (*CREDENTIALS, "dynamodb_keys_file", *ADVICE) if word not in done.stderr] == []
    assert files() == ["shop.toml"]


def test_refusal_names_only_what_is_missing_on_reachable_ports():
    config = tenure.Config(secret=SECRET)
    with pytest.raises(InvalidArgument) as caught:
        tenure.open(
            "data", listen="0.0.0.0:0", redis="0.0.0.0:0", redis_password="p", admin="127.0.0.1:0", config=config
        )
    assert [name for name in CREDENTIALS if name in str(caught.value)] == ["certificate_file", "key_file"]


def test_check_reports_the_ports_of_all_members_together():
    Path("shop.toml").write_text(
        'cluster = "shop"\ndirectory = "data"\n'
        '[members.1]\npeer = "alpha:1"\n[members.2]\npeer = "beta:1"\nadmin = "beta:2"'
    )
    done = command("serve", "--check", "shop.toml")
    assert (done.stdout, done.stderr.count("secret_file"), done.stderr.count("admin_token_file")) == ("", 1, 1)


def test_worker_without_credentials_attaches_to_a_running_member():
    listen = f"0.0.0.0:{free_port()}"
    with (
        tenure.open("data", listen=listen, config=tenure.Config(secret=SECRET), shared=True) as holder,
        tenure.open("data", listen=listen, shared=True) as worker,
    ):
        worker["colour"] = b"green"
        assert holder["colour"] == b"green"


def test_shared_store_accepts_numpy_integers_as_ids():
    id = pytest.importorskip("numpy").int64(7)
    with tenure.open("data", cluster="shop", member_id=id, members={id: "127.0.0.1:0"}, shared=True) as store:
        assert store.engine.status().member_id == 7


@pytest.mark.long
@own_names
def test_name_that_resolves_to_loopback_needs_no_credentials_except_for_the_check(names):
    names.set({"alpha": "127.0.1.1"})
    file = write_settings("redis", "admin", host="alpha")
    with tenure.open(file) as store:
        store["colour"] = b"green"
    assert "secret_file" in command("serve", "--check", file).stderr


def warnings_about_loopback(own, other, **arguments):
    """Start the member `own` of a new cluster of two. Checks that the start does not wait to resolve the other."""
    members = {1: own, 2: f"{other}:{free_port()}"}
    with (
        mock.patch.object(logging.getLogger("tenure.engine"), "warning") as warn,
        mock.patch("socket.getaddrinfo", wraps=socket.getaddrinfo) as resolve,
    ):
        tenure.open(f"data-{free_port()}", cluster="shop", members=members, **arguments).close()
    assert {call.args[0] for call in resolve.call_args_list} <= {own.partition(":")[0]}
    return [call.args[0] % call.args[1:] for call in warn.call_args_list if "resolves" in call.args[0]]


@own_names
def test_member_warns_about_each_address_whose_name_resolves_to_loopback(names):
    names.set({"alpha": "127.0.1.1", "beta": "127.0.1.2"})
    peer, redis, admin = free_ports(3)
    warnings = warnings_about_loopback(f"alpha:{peer}", "beta", redis=f"alpha:{redis}", admin=f"alpha:{admin}")
    expected = {"redis_listen": redis, "admin_listen": admin, "listen": peer}
    for message, (setting, port) in zip(warnings, expected.items(), strict=True):
        assert f"127.0.1.1:{port}" in message
        assert f'set `{setting}` to "0.0.0.0:{port}"' in message


@own_names
def test_deliberate_use_of_loopback_causes_no_warning(names):
    names.set(dict.fromkeys(("alpha", "beta", "beta.localhost", "localhost"), "127.0.0.1"))
    for own, other in [("alpha", "alpha"), ("alpha", "127.0.0.2"), ("alpha", "beta.localhost"), ("localhost", "beta")]:
        assert warnings_about_loopback(f"{own}:{free_port()}", other) == []
    assert warnings_about_loopback(f"alpha:{free_port()}", "beta", listen="127.0.0.1:0") == []


def test_hint_for_another_machines_address_keeps_its_port_and_mentions_the_member_id():
    with pytest.raises(AddressUnavailable, match=r'such as "0\.0\.0\.0:7345", .* member id'):
        tenure.open("data", cluster="shop", members={1: "192.0.2.1:7345"}, config=tenure.Config(secret=SECRET))


@pytest.mark.parametrize("name", ["admin", "dynamodb"])
def test_hint_for_another_machines_client_address_names_its_listen_setting(name):
    file = Path(write_settings(host="127.0.0.1"))
    file.write_text(f'{file.read_text()}\n{name} = "192.0.2.1:7345"\n[config]\ninsecure = true')
    done = command("serve", str(file))
    assert "cannot listen on 192.0.2.1:7345: not an address of this machine" in done.stderr
    assert f'such as "0.0.0.0:7345" (the setting `{name}_listen`)' in done.stderr


@pytest.mark.parametrize(
    ("host", "authority", "reason"),
    [
        ("localhost", "authority.crt", None),
        ("localhost", None, None),
        ("0.0.0.0", "authority.crt", None),
        ("alpha", "authority.crt", "not valid for 'alpha'"),
        ("192.0.2.1", None, "not valid for '192.0.2.1'"),
        ("localhost", "other.crt", "unable to get local issuer"),
        ("localhost", "missing.crt", "cannot read missing.crt"),
    ],
)
def test_check_warns_if_clients_would_reject_the_certificate(host, authority, reason):
    Authority(Path()).issue()
    Authority(Path(), "other")
    Path("token").write_text(SECRET)
    Path("token").chmod(0o600)
    named = {"certificate": "member.crt", "key": "member.key", "admin_token": "token", "secret": "token"}
    top = "\n".join(f'{name}_file = "{file}"' for name, file in (named | {"authority": authority}).items() if file)
    done = command("serve", "--check", write_settings("admin", host=host, top=top))
    assert (done.returncode, done.stdout) == (0, "member 1 of shop: the settings are valid\n")
    assert reason in done.stderr if reason else done.stderr == ""


def test_der_key_is_refused_with_the_command_that_converts_it():
    own = Authority(Path()).issue()
    openssl("pkey", "-in", own.key, "-outform", "DER", "-out", "member.der")
    with pytest.raises(CredentialsError, match=r"no PEM key: .* `openssl pkey -inform DER`"):
        tenure.open("data", config=tenure.Config(certificate_file=own.certificate, key_file="member.der"))


def test_pem_key_may_be_preceded_by_text_in_any_encoding():
    own = Authority(Path()).issue()
    Path(own.key).write_bytes("friendlyName: Büro\n".encode("latin-1") + Path(own.key).read_bytes())
    config = tenure.Config(certificate_file=own.certificate, key_file=own.key)
    with tenure.open("data", admin="127.0.0.1:0", config=config) as store:
        assert store.increment("starts") == 1
