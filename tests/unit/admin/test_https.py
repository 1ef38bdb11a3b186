"""Tests for the admin endpoint over HTTPS."""

import os
import socket

import pytest
from tests.harness.certificates import Authority
from tests.unit.admin.fake_members import REPORT, FixedReport

from tenure.admin import AdminClient, AdminServer, ServerCertificate, ask_status, client_tls
from tenure.errors import CredentialsError, InvalidArgument, Refused

TOKEN = "a-token-of-some-length"


@pytest.fixture
def authority(tmp_path) -> Authority:
    return Authority(tmp_path / "ours")


@pytest.fixture
def own(authority):
    return authority.issue()


@pytest.fixture
def address(own):
    certificate = ServerCertificate(own.certificate, own.key)
    with AdminServer(FixedReport(), "127.0.0.1", 0, certificate=certificate) as server:
        yield f"127.0.0.1:{server.port}"


def test_client_that_trusts_the_ca_can_connect(authority, address):
    tls = client_tls(authority.certificate)
    assert ask_status(address, tls=tls) == REPORT
    assert AdminClient([address], tls=tls).get("/status") == REPORT


def test_client_that_trusts_another_ca_fails_verification(tmp_path, address):
    tls = client_tls(Authority(tmp_path / "theirs").certificate)
    with pytest.raises(OSError, match="certificate verify failed"):
        ask_status(address, tls=tls)


def test_a_plain_http_client_is_told_to_use_https(address):
    with pytest.raises(Refused, match="https"):
        ask_status(address)
    with pytest.raises(Refused, match="https"):
        AdminClient([address]).post("/v1/snapshot", timeout=0.5)


def test_stalled_and_garbled_handshakes_do_not_block_other_clients(authority, address):
    host, port = address.split(":")
    with socket.create_connection((host, int(port))), socket.create_connection((host, int(port))) as noisy:
        noisy.sendall(b"\x16\x03\x01\x00\x05" + os.urandom(5))
        assert ask_status(address, tls=client_tls(authority.certificate)) == REPORT


def test_a_new_certificate_is_served_without_a_restart(tmp_path, authority, own, address):
    theirs = Authority(tmp_path / "theirs")
    ask_status(address, tls=client_tls(authority.certificate))
    new = theirs.issue()
    os.replace(new.certificate, own.certificate)  # noqa: PTH105
    ask_status(address, tls=client_tls(authority.certificate))  # old certificate is served until the key matches
    os.replace(new.key, own.key)  # noqa: PTH105
    assert ask_status(address, tls=client_tls(theirs.certificate)) == REPORT


def test_non_loopback_address_requires_certificate_and_token(own):
    certificate = ServerCertificate(own.certificate, own.key)
    for given, lacking in (
        ({}, "a certificate_file with its key_file and an admin_token_file"),
        ({"certificate": certificate}, "an admin_token_file"),
        ({"token": TOKEN}, "a certificate_file"),
    ):
        with pytest.raises(InvalidArgument, match=lacking):
            AdminServer(FixedReport(), "0.0.0.0", 0, **given)
    AdminServer(FixedReport(), "0.0.0.0", 0, certificate=certificate, token=TOKEN).close()


def test_missing_or_invalid_certificate_raises_credentials_error(tmp_path, own):
    with pytest.raises(CredentialsError, match=r"nowhere\.crt"):
        ServerCertificate(str(tmp_path / "nowhere.crt"), own.key)
    with pytest.raises(CredentialsError, match="cannot be used"):
        client_tls(own.key)
