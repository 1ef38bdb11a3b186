"""Members that share a secret, and Redis clients with TLS: redis-py with `rediss://`, redis-cli with `--tls`."""

import contextlib
import dataclasses
import os
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from tests.harness.certificates import Authority
from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_port
from tests.harness.timing import NO_ELECTIONS, STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire

from tenure._net.tls import server_context
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.engine import NativeEngine, State
from tenure.engine._network.credentials import new_secret
from tenure.errors import InvalidArgument

from .cluster import Member, client_at, cluster

PASSWORD = "a password"


def write_secret(file: Path, *secrets: str) -> None:
    new = file.with_name("new.secret")
    new.write_text("\n".join(secrets))
    new.chmod(0o600)
    new.replace(file)


@dataclasses.dataclass
class Secured:
    """Three members with one secret, one certificate and one password."""

    cluster: LocalCluster
    authority: Authority

    def address(self, engine: NativeEngine | None = None) -> tuple[str, int]:
        host, port = str((engine or self.cluster.leading_engine()).redis_address).split(":")
        return host, int(port)

    def client(self, engine: NativeEngine | None = None) -> redis.Redis:
        host, port = self.address(engine)
        return client_of(f"rediss://:{PASSWORD}@{host}:{port}?ssl_ca_certs={self.authority.certificate}")


def client_of(url: str) -> redis.Redis:
    return redis.Redis.from_url(url, socket_timeout=HANG_S, socket_connect_timeout=HANG_S)


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory, io_threads: int) -> Iterator[Secured]:
    folder = tmp_path_factory.mktemp("secure")
    authority = Authority(folder / "authority")
    own = authority.issue()
    write_secret(secret := folder / "cluster.secret", new_secret())
    config = dataclasses.replace(STABLE, secret_file=secret, certificate_file=own.certificate, key_file=own.key)
    with LocalCluster(
        3, config=without_sync(config), directory=folder, redis=True, redis_password=PASSWORD, io_threads=io_threads
    ) as members:
        yield Secured(members, authority)


def test_redis_py_writes_and_reads_over_tls(secure: Secured) -> None:
    follower = secure.cluster.following_engines()[0]
    with secure.client() as client, secure.client(follower) as other:
        for size in (1, 16384, 16385, 1_000_000):
            value = os.urandom(size)
            assert client.set("k", value)
            assert client.get("k") == value
            assert other.get("k") == value
        pipeline = client.pipeline(transaction=False)
        for number in range(2000):
            pipeline.set(f"n{number}", number)
            pipeline.get(f"n{number}")
        assert pipeline.execute()[1::2] == [b"%d" % number for number in range(2000)]


def test_redis_cli_connects_over_tls(secure: Secured) -> None:
    binary = shutil.which("redis-cli")
    if binary is None or b"--tls" not in subprocess.run(
        [binary, "--help"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    ).stdout:  # fmt: skip
        pytest.skip("needs a redis-cli that knows --tls")
    host, port = secure.address()
    done = subprocess.run(
        [binary, "-h", host, "-p", str(port), "--tls", "--cacert", secure.authority.certificate, "echo", "hello"],
        env=os.environ | {"REDISCLI_AUTH": PASSWORD},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert done.stdout == "hello\n", done.stderr


def test_plaintext_client_gets_an_error_suggesting_tls(secure: Secured) -> None:
    _, port = secure.address()
    with client_at(port) as client, pytest.raises(redis.RedisError, match="rediss://"):
        client.ping()


def test_client_that_trusts_another_ca_fails_verification(secure: Secured, tmp_path: Path) -> None:
    host, port = secure.address()
    other = Authority(tmp_path).certificate
    with (
        client_of(f"rediss://{host}:{port}?ssl_ca_certs={other}") as client,
        pytest.raises(redis.ConnectionError, match="certificate verify failed"),
    ):
        client.ping()


def test_tls_client_without_password_is_rejected(secure: Secured) -> None:
    host, port = secure.address()
    with (
        client_of(f"rediss://{host}:{port}?ssl_ca_certs={secure.authority.certificate}") as client,
        pytest.raises(redis.AuthenticationError),
    ):
        client.get("k")


def test_garbage_and_partial_handshakes_disturb_no_other_client(secure: Secured) -> None:
    address = secure.address()
    with contextlib.ExitStack() as stack:
        for data in (b"", b"\x16", b"\x16\x03\x01\x02\x00" + b"\x01" * 100, b"\x16\x03\x01\x00\x20" + os.urandom(32)):
            stack.enter_context(socket.create_connection(address)).sendall(data)
        with secure.client() as client:
            assert client.ping()


def test_quit_sends_pending_replies_before_closing_tls(secure: Secured) -> None:
    context = ssl.create_default_context(cafile=secure.authority.certificate)
    with socket.create_connection(secure.address()) as plain:
        plain.settimeout(HANG_S)
        with context.wrap_socket(plain, server_hostname="localhost") as client:
            client.sendall(f"AUTH {PASSWORD!r}\r\nQUIT\r\n".encode().replace(b"'", b'"'))
            received = b""
            while data := client.recv(100):  # would raise on EOF without close_notify
                received += data
    assert received == b"+OK\r\n+OK\r\n"


def test_deferred_messages_and_graceful_shutdown_work_over_tls(
    tmp_path: Path, network: Network, io_threads: int
) -> None:
    authority = Authority(tmp_path / "authority")
    own = authority.issue()
    context = ssl.create_default_context(cafile=authority.certificate)
    text = bytes(3 << 20)  # exceeds both the output limit and the socket buffer

    def connect(member: Member, commands: str) -> Wire:
        wire = stack.enter_context(Wire(member.port))
        wire.file.close()
        wire.socket = context.wrap_socket(wire.socket, server_hostname="localhost")
        wire.file = wire.socket.makefile("rb")
        assert not any(isinstance(reply, Error) for reply in wire.run(commands))
        return wire

    options = {"redis_tls": server_context(str(own.certificate), str(own.key)), "redis_io_threads": io_threads}
    with (
        cluster(tmp_path, 3, NO_ELECTIONS, network=network, shutdown_timeout_s=0.2, **options) as members,
        contextlib.ExitStack() as stack,
    ):
        follower = members.follower()
        operator = connect(members.leader(), "ACL SETUSER shop on >old >other &* +@all")
        worker = connect(follower, "GET k")
        network.cut(*members.links_of(follower))
        operator.run("ACL SETUSER shop <old")
        valid = connect(follower, "AUTH shop other; SUBSCRIBE news; PING")
        revoked = connect(follower, "AUTH shop old; SUBSCRIBE news; PING")
        operator.call("PUBLISH", "news", text)
        network.heal()
        assert valid.reply() == [b"message", b"news", text]
        assert revoked.file.read() == b""

        worker.pipeline("PING; BRPOP jobs 0")
        assert worker.reply() == Status(b"PONG")
        follower.close(at_once=False)
        assert worker.file.read() == b""


def test_secrets_and_certificates_can_be_rotated_without_restart(secure: Secured, tmp_path: Path) -> None:
    config = secure.cluster.config
    old, new = Path(config.secret_file).read_text(), new_secret()
    term = secure.cluster.leading_engine().status().term
    connected = secure.client()
    connected.set("before", "1")
    theirs = Authority(tmp_path / "other")
    fresh = theirs.issue()
    os.replace(fresh.key, config.key_file)  # noqa: PTH105
    os.replace(fresh.certificate, config.certificate_file)  # noqa: PTH105

    def is_served_with_the_new_one() -> bool:
        host, port = secure.address()
        url = f"rediss://:{PASSWORD}@{host}:{port}?ssl_ca_certs={theirs.certificate}"
        with contextlib.suppress(redis.ConnectionError), client_of(url) as client:
            return bool(client.ping())
        return False

    for secrets in ((new, old), (new,)):
        write_secret(Path(config.secret_file), *secrets)
        wait_until(is_served_with_the_new_one)
        wait_until(lambda: connected.set("during", "2"))
    assert connected.get("before") == b"1"  # connected clients stay connected
    assert secure.cluster.leading_engine().status().term == term
    stranger = secure.cluster.engines[1]
    assert stranger.state is not State.FAILED
    connected.close()


def test_non_loopback_redis_listener_requires_certificate_and_password(tmp_path: Path) -> None:
    own = Authority(tmp_path / "authority").issue()
    certificate = Config(certificate_file=own.certificate, key_file=own.key)

    def open_on_all(config: Config, password: str | None) -> NativeEngine:
        return NativeEngine(
            KeyValueMachine(), directory=tmp_path / "member", cluster_id=CLUSTER_ID, member_id=1,
            members={1: f"127.0.0.1:{free_port()}"}, redis="0.0.0.0:0", redis_password=password, config=config,
        )  # fmt: skip

    with pytest.raises(InvalidArgument, match="certificate_file"):
        open_on_all(Config(), PASSWORD)
    with pytest.raises(InvalidArgument, match="redis_password"):
        open_on_all(certificate, None)
    open_on_all(certificate, PASSWORD).close(graceful=False)


def test_non_loopback_peer_listener_requires_a_secret(tmp_path: Path) -> None:
    secret = tmp_path / "cluster.secret"
    secret.write_text(new_secret())
    secret.chmod(0o600)

    def open_on_all(config: Config) -> NativeEngine:
        return NativeEngine(
            KeyValueMachine(), directory=tmp_path / "member", cluster_id=CLUSTER_ID, member_id=1,
            members={1: "127.0.0.1:0"}, listen="0.0.0.0:0", config=config,
        )  # fmt: skip

    with pytest.raises(InvalidArgument, match="tenure secret"):
        open_on_all(Config())
    open_on_all(Config(secret_file=str(secret))).close(graceful=False)
