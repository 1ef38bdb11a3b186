"""`tenure serve --dynamodb` with TLS and an access key file."""

import shutil
import socket
import ssl
from pathlib import Path
from urllib.request import urlopen

import boto3
import pytest
from botocore.exceptions import ClientError
from tests.harness.certificates import Authority
from tests.harness.dynamo import CREDENTIALS, THINGS
from tests.harness.ports import free_port, free_ports
from tests.harness.waiting import wait_until
from tests.integration.cli.processes import NO_ANSWER, STABLE_FLAGS, Served, tenure

from tenure import open as open_store
from tenure.adapters import dynamodb


def served(folder, *arguments):
    peer, admin, port = free_ports(3)
    return Served(
        *("--id", "1", "--cluster", "one", "--directory", str(folder / "member")),
        *("--member", f"1=127.0.0.1:{peer},admin=127.0.0.1:{admin}", "--dynamodb", f"127.0.0.1:{port}", *arguments),
        *STABLE_FLAGS,
        log=folder / "log",
    )


@pytest.fixture
def keys(tmp_path):
    path = tmp_path / "credentials"
    path.write_text("[shop]\naws_access_key_id = AKID\naws_secret_access_key = secret\n")
    path.chmod(0o600)
    return str(path)


def test_status_reports_the_dynamodb_address(tmp_path):
    member = served(tmp_path)
    try:
        assert member.status()["dynamodb_address"] == member.ready["dynamodb"]
    finally:
        member.clean_up()


def test_tls_endpoint_checks_access_keys_and_reloads_its_certificate(tmp_path, keys):
    authority = Authority(tmp_path / "authority")
    certificate = authority.issue("first")
    member = served(
        tmp_path,
        *("--certificate-file", certificate.certificate, "--key-file", certificate.key, "--dynamodb-keys-file", keys),
    )
    try:
        url = f"https://{member.ready['dynamodb']}"
        known = boto3.client("dynamodb", endpoint_url=url, verify=authority.certificate, **CREDENTIALS)
        assert known.list_tables()["TableNames"] == []
        stranger = boto3.client(
            "dynamodb",
            endpoint_url=url,
            verify=authority.certificate,
            **{**CREDENTIALS, "aws_access_key_id": "somebody"},
        )
        with pytest.raises(ClientError, match="UnrecognizedClientException"):
            stranger.list_tables()

        first = shown(member)
        other = authority.issue("second")
        shutil.copy(other.key, certificate.key)
        shutil.copy(other.certificate, certificate.certificate)
        assert shown(member) != first
        assert known.list_tables()["TableNames"] == []
    finally:
        member.clean_up()


def test_access_keys_are_reloaded_without_a_restart(tmp_path, keys):
    member = served(tmp_path, "--dynamodb-keys-file", keys)
    try:

        def client(id):
            credentials = {**CREDENTIALS, "aws_access_key_id": id}
            return boto3.client("dynamodb", endpoint_url=f"http://{member.ready['dynamodb']}", **credentials)

        def knows(client) -> bool:
            try:
                client.get_item(TableName="things", Key={"p": {"S": "a"}, "s": {"N": "1"}})
            except client.exceptions.ClientError as error:
                if error.response["Error"]["Code"] != "UnrecognizedClientException":
                    raise
                return False
            return True

        former, later = client("AKID"), client("AKIDLATER")
        former.create_table(**THINGS)
        assert knows(former)
        assert not knows(later)
        text = Path(keys).read_text()
        Path(keys).write_text(f"{text}\n{text.replace('shop', 'later').replace('AKID', 'AKIDLATER')}")
        wait_until(lambda: knows(later), "a key that was added", ignoring=NO_ANSWER)
        assert knows(former)
        Path(keys).write_text(text.replace("AKID", "AKIDLATER"))
        wait_until(lambda: not knows(former), "a key that was removed", ignoring=NO_ANSWER)
        assert knows(later)
    finally:
        member.clean_up()


def test_stream_memory_is_capped_and_reported_in_metrics(tmp_path):
    member = served(tmp_path, "--set", "max_stream_bytes=5000")
    try:
        url = f"http://{member.ready['dynamodb']}"
        table = boto3.resource("dynamodb", endpoint_url=url, **CREDENTIALS).create_table(
            **THINGS, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
        )

        def told() -> dict[str, float]:
            with urlopen(f"http://{member.ready['admin']}/metrics") as page:
                lines = [line.split() for line in page.read().decode().splitlines()]
            return {name: float(value) for name, value, *more in lines if name.startswith("tenure_dynamodb_")}

        table.put_item(Item={"p": "a", "s": 0, "a": "x" * 1000})
        wait_until(
            lambda: told()["tenure_dynamodb_stream_records"] == 1, "a record that is counted", ignoring=NO_ANSWER
        )
        with table.batch_writer() as batch:
            for number in range(1, 50):
                batch.put_item({"p": "a", "s": number, "a": "x" * 1000})
        wait_until(
            lambda: told()["tenure_dynamodb_stream_records"] == 4, "records that are dropped", ignoring=NO_ANSWER
        )
        assert 4000 < told()["tenure_dynamodb_stream_bytes"] <= 5000
    finally:
        member.clean_up()


def shown(member):
    """The certificate that a new connection gets."""
    host, _, port = member.ready["dynamodb"].rpartition(":")
    return ssl.get_server_certificate((host, int(port)))


def test_non_loopback_dynamodb_address_requires_tls(tmp_path, keys):
    peer, port = free_ports(2)
    done = tenure(
        *("serve", "--id", "1", "--cluster", "one", "--directory", str(tmp_path / "member")),
        *("--member", f"1=127.0.0.1:{peer}", "--dynamodb", f"0.0.0.0:{port}", "--dynamodb-keys-file", keys),
    )
    assert done.returncode == 2
    assert "needs certificate_file with its key_file." in done.stderr


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
def test_address_for_all_interfaces_accepts_ipv4_clients(tmp_path, keys):
    authority, port = Authority(tmp_path / "authority"), free_port()
    own = authority.issue()
    credentials = ("--certificate-file", own.certificate, "--key-file", own.key, "--dynamodb-keys-file", keys)
    member = served(tmp_path, "--dynamodb-listen", f"[::]:{port}", *credentials)
    try:
        url = f"https://127.0.0.1:{port}"
        client = boto3.client("dynamodb", endpoint_url=url, verify=authority.certificate, **CREDENTIALS)
        assert client.list_tables()["TableNames"] == []
    finally:
        member.clean_up()


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
def test_program_can_serve_each_address_family_separately_on_one_port(tmp_path, keys):
    own, port = Authority(tmp_path / "authority").issue(), free_port()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(own.certificate, own.key)
    with (
        open_store(tmp_path / "data") as store,
        dynamodb.serve(store, f"[::]:{port}", keys_file=keys, tls=tls) as first,
        dynamodb.serve(store, f"127.0.0.1:{port}") as second,
    ):
        assert first.port == second.port == port
