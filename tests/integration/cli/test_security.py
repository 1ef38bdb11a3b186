"""A secured cluster that reads its secret, certificates, password and token from files."""

import contextlib
import json
import stat

import pytest
import redis
from tests.harness.certificates import Authority, openssl
from tests.harness.ports import free_ports
from tests.harness.served_cluster import toml
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER

from tenure.admin import ask_status, client_tls
from tenure.engine._network.credentials import read_secrets

from .processes import Served, tenure

TOKEN, PASSWORD = "a-token-of-some-length", "a-password"


@pytest.fixture
def serve(tmp_path):
    with contextlib.ExitStack() as stack:

        def start(*arguments: str, name: str = "member") -> Served:
            member = Served(*arguments, log=tmp_path / f"{name}.log")
            stack.callback(member.clean_up)
            return member

        yield start


def private(path, text: str):
    path.write_text(text)
    path.chmod(0o600)
    return path


def cluster_file(folder):
    """Three members that listen on all addresses."""
    authority = Authority(folder / "authority")
    own = authority.issue()
    assert tenure("secret", str(folder / "cluster.secret")).returncode == 0
    ports = free_ports(9)
    config = "\n".join(toml(settings_of(STABLE)))
    lines = [
        'cluster = "shop"',
        f'secret_file = "{folder}/cluster.secret"',
        f'certificate_file = "{own.certificate}"',
        f'key_file = "{own.key}"',
        f'authority_file = "{authority.certificate}"',
        f'redis_password_file = "{private(folder / "password", PASSWORD)}"',
        f'admin_token_file = "{private(folder / "token", TOKEN)}"',
        f"[config]\n{config}",
    ]
    for id in (1, 2, 3):
        peer, redis_port, admin = ports[3 * id - 3 : 3 * id]
        lines += [
            f'[members.{id}]\ndirectory = "{folder}/{id}"\npeer = "127.0.0.1:{peer}"\nlisten = "0.0.0.0:{peer}"',
            f'redis = "0.0.0.0:{redis_port}"\nadmin = "0.0.0.0:{admin}"',
        ]
    file = folder / "shop.toml"
    file.write_text("\n".join(lines))
    return file, authority


def local(address: str) -> str:
    return address.replace("0.0.0.0", "127.0.0.1")


@pytest.mark.long
def test_secured_cluster_works_with_tls_password_and_token(serve, tmp_path):
    file, authority = cluster_file(tmp_path)
    members = [serve(str(file), "--id", str(id), name=str(id)) for id in (1, 2, 3)]
    admins = [local(member.admin) for member in members]
    tls = client_tls(authority.certificate)
    wait_until(
        lambda: any(ask_status(admin, tls=tls, timeout=HANG_S)["state"] == "leader" for admin in admins),
        "a leader",
        ignoring=NO_ANSWER,
    )
    told = tenure("members", "list", "--json", "--admin", admins[0], "--ca", authority.certificate,
                  "--token-file", str(tmp_path / "token"))  # fmt: skip
    assert len(json.loads(told.stdout)["members"]) == 3, told.stderr
    (dialled := tmp_path / "dialled.toml").write_text(local(file.read_text()))
    told = tenure("members", "list", "--json", "--timeout", "60", "--url", str(dialled))  # supplies the CA and token
    assert len(json.loads(told.stdout)["members"]) == 3, told.stderr
    tenure("status", "--wait", "60", "--url", str(dialled))
    taken = tenure("snapshot", "--timeout", "60", "--url", str(dialled))
    assert (taken.returncode, taken.stdout.count("has a snapshot")) == (0, 3), taken.stdout + taken.stderr
    refused = tenure("members", "list", "--admin", admins[0], "--ca", authority.certificate)
    assert "token" in refused.stderr
    plain = tenure("members", "list", "--admin", admins[0])
    assert "--ca" in plain.stderr
    shown = tenure("status", *admins, "--json", "--timeout", "60", "--ca", authority.certificate)
    assert [json.loads(line)["cluster"] for line in shown.stdout.splitlines()][:3] == ["shop"] * 3
    with redis.Redis.from_url(
        f"rediss://:{PASSWORD}@{local(members[0].ready['redis'])}?ssl_ca_certs={authority.certificate}",
        socket_timeout=HANG_S,
    ) as client:
        assert wait_until(lambda: client.set("colour", "green"), "a write", ignoring=NO_ANSWER)
        assert client.get("colour") == b"green"


def test_status_reports_an_expired_certificate(serve, tmp_path):
    own, expired = Authority(tmp_path).issue("localhost"), str(tmp_path / "expired.crt")
    openssl("x509", "-in", own.certificate, "-key", own.key, "-clrext", "-days", "0", "-out", expired)
    endpoint = "1=127.0.0.1:{},admin=127.0.0.1:{}".format(*free_ports(2))
    files = ("--directory", str(tmp_path / "data"), "--certificate-file", expired, "--key-file", own.key)
    address = serve("--cluster", "shop", "--member", endpoint, *files).admin.replace("127.0.0.1", "localhost")
    wait_until(
        lambda: "certificate has expired" in tenure("status", address, "--ca", expired).stdout,
        "the reason",
        ignoring=NO_ANSWER,
    )


@pytest.mark.long
def test_joining_over_https_requires_credentials(serve, tmp_path):
    file, authority = cluster_file(tmp_path)
    members = [serve(str(file), "--id", str(id), name=str(id)) for id in (1, 2, 3)]
    peer, admin = free_ports(2)
    own = ["--id", "4", "--peer", f"127.0.0.1:{peer}", "--admin", f"127.0.0.1:{admin}", "--directory"]
    credentials = ["--authority-file", authority.certificate, "--admin-token-file", str(tmp_path / "token")]
    join = ["--join", local(members[0].admin), "--join-timeout", "60"]
    stranger = tenure("serve", *own, str(tmp_path / "stranger"), *join, "--authority-file", authority.certificate)
    assert stranger.returncode == 2
    assert "token" in stranger.stderr
    fourth = serve(*own, str(tmp_path / "4"), *join, *credentials, "--secret-file", str(tmp_path / "cluster.secret"))
    assert fourth.ready["member"] == 4


def test_secret_command_creates_and_rotates_but_never_overwrites(tmp_path):
    file = tmp_path / "cluster.secret"
    assert tenure("secret", str(file)).returncode == 0
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    (first,) = read_secrets(file)
    again = tenure("secret", str(file))
    assert again.returncode == 1
    assert "--add" in again.stderr
    assert read_secrets(file) == [first]
    assert tenure("secret", str(file), "--add").returncode == 0
    second, kept = read_secrets(file)
    assert kept == first != second
    assert tenure("secret", str(file), "--only-first").returncode == 0
    assert read_secrets(file) == [second]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert [one.name for one in tmp_path.iterdir()] == [file.name]
    assert tenure("secret", str(tmp_path / "none"), "--add").returncode == 1


def test_secret_add_fails_when_the_file_has_too_many_secrets(tmp_path):
    file, secrets = tmp_path / "cluster.secret", [str(n) * 32 for n in range(8)]
    file.write_text("\n".join(secrets))
    file.chmod(0o600)
    assert "--only-first" in tenure("secret", str(file), "--add").stderr
    assert read_secrets(file) == secrets


def test_non_loopback_listener_requires_a_private_secret_file(tmp_path):
    flags = ["--id", "1", "--cluster", "c", "--directory", str(tmp_path / "d")]
    (port,) = free_ports(1)
    done = tenure("serve", *flags, "--peer", f"127.0.0.1:{port}", "--listen", f"0.0.0.0:{port}")
    assert done.returncode == 2
    assert "tenure secret" in done.stderr
    readable = tmp_path / "secret"
    readable.write_text("s" * 64)
    readable.chmod(0o644)
    done = tenure(
        "serve", *flags, "--peer", f"127.0.0.1:{port}", "--listen", f"0.0.0.0:{port}", "--secret-file", str(readable)
    )
    assert done.returncode == 2
    assert f"chmod 600 {readable}" in done.stderr
