"""Tests for the HTTP layer: headers, errors, limits and signatures."""

import http.client
import json
import socket
import time
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from zlib import crc32

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from tests.harness.memory_space import MemorySpace
from tests.harness.waiting import HANG_S, wait_until

from tenure.adapters.dynamodb import serve
from tenure.errors import AddressUnavailable, InvalidArgument

KEYS = {"AKIDONE": "first secret", "AKIDTWO": "second secret"}


@pytest.fixture(scope="module")
def server():
    with serve(MemorySpace(), "127.0.0.1:0") as running:
        yield running


@pytest.fixture(scope="module")
def guarded():
    with serve(MemorySpace(), "127.0.0.1:0", keys=KEYS) as running:
        yield running


def ask(server, method="POST", target="ListTables", body=b"{}", headers=None):
    connection = http.client.HTTPConnection(server.host, server.port, timeout=HANG_S)
    named = {} if target is None else {"X-Amz-Target": f"DynamoDB_20120810.{target}"}
    connection.request(method, "/", body, {**named, **(headers or {})})
    answer = connection.getresponse()
    found = answer.status, {name.lower(): text for name, text in answer.getheaders()}, answer.read()
    connection.close()
    return found


def test_response_has_the_headers_that_sdks_expect(server):
    status, headers, body = ask(server)
    assert (status, json.loads(body)) == (200, {"TableNames": []})
    assert headers["content-type"] == "application/x-amz-json-1.0"
    assert headers["x-amz-crc32"] == str(crc32(body))
    assert int(headers["content-length"]) == len(body)
    assert len(headers["x-amzn-requestid"]) == 52
    assert abs(parsedate_to_datetime(headers["date"]).timestamp() - time.time()) < 5
    assert "access-control-allow-origin" not in headers


@pytest.mark.parametrize(
    ("target", "body", "kind"),
    [
        ("Nope", b"{}", "com.amazon.coral.service#UnknownOperationException"),
        (None, b"{}", "com.amazon.coral.service#UnknownOperationException"),
        ("ListTables", b"{", "com.amazon.coral.service#SerializationException"),
        ("ListTables", b"", "com.amazon.coral.service#SerializationException"),
        ("ListTables", b'{"Limit":0}', "com.amazon.coral.validate#ValidationException"),
        ("DescribeTable", b'{"TableName":"a\\"bc"}', "com.amazon.coral.validate#ValidationException"),
        ("DescribeTable", b'{"TableName":"nowhere"}', "com.amazonaws.dynamodb.v20120810#ResourceNotFoundException"),
    ],
)
def test_errors_are_json_with_a_type(server, target, body, kind):
    status, headers, answer = ask(server, target=target, body=body)
    assert status == 400
    assert json.loads(answer)["__type"] == kind
    assert headers["x-amz-crc32"] == str(crc32(answer))


def test_health_check_returns_200_when_healthy(server):
    status, _, body = ask(server, "GET", None, None)
    assert (status, body) == (200, f"healthy: {server.address} ".encode())
    assert ask(server, "PUT", None)[0] == 404


def test_health_check_returns_503_when_unhealthy(server, monkeypatch):
    monkeypatch.setattr(MemorySpace, "healthy", False, raising=False)
    status, _, body = ask(server, "GET", None, None)
    assert status == 503
    assert body.startswith(b"unhealthy: ")


@pytest.mark.parametrize(
    "asked",
    [
        b"GET / HTTP/1.1\r\nhost: a\r\n\r\n",
        b"PUT / HTTP/1.1\r\nhost: a\r\n\r\n",
        b"nonsense\r\n\r\n",
        b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n{}",
        b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 16777217\r\n\r\n",
    ],
)
def test_every_response_has_a_date_header(server, asked):
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(asked)
        assert client.recv(10_000).count(b"\r\ndate: ") == 1


def test_cors_is_allowed_only_if_signatures_are_required(server, guarded):
    asked = {
        "Origin": "http://a",
        "Access-Control-Request-Headers": "x-amz-target",
        "Access-Control-Request-Method": "POST",
    }
    status, headers, _ = ask(guarded, "OPTIONS", None, None, asked)
    assert status == 200
    assert headers["access-control-allow-origin"] == "*"
    assert headers["access-control-allow-headers"] == "x-amz-target"
    assert headers["access-control-allow-methods"] == "POST"
    assert "access-control-max-age" in headers
    assert not any(name.startswith("access-control") for name in ask(server, "OPTIONS", None, None, asked)[1])
    assert not any(name.startswith("access-control") for name in ask(guarded, "OPTIONS", None, None)[1])
    assert ask(server, headers={"Origin": "http://a"})[0] == 403  # rejected even if the origin resolves to this host


def test_a_body_over_the_limit_is_refused_before_it_is_read(server):
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 16777217\r\n\r\n")
        assert client.recv(100).startswith(b"HTTP/1.1 413 ")


def test_a_chunked_body_over_the_limit_is_refused(server):
    chunk = b"100000\r\n" + b"x" * 0x100000 + b"\r\n"
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
        for _ in range(20):
            client.sendall(chunk)
        assert client.recv(100).startswith(b"HTTP/1.1 413 ")


def test_request_gets_503_while_the_body_buffer_limit_is_exceeded(server, monkeypatch):
    monkeypatch.setattr("tenure.adapters.dynamodb.http.MAX_HELD_BYTES", 100_000)
    head = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 90000\r\n\r\n"
    with (
        socket.create_connection((server.host, server.port), timeout=HANG_S) as one,
        socket.create_connection((server.host, server.port), timeout=HANG_S) as other,
    ):
        one.sendall(head + b"x" * 80_000)
        wait_until(lambda: server._clients.held_bytes == 80_000)
        other.sendall(head + b"x" * 80_000)
        answer = other.recv(1000)
        assert answer.startswith(b"HTTP/1.1 503 ")
        assert b"x-amz-retry-after: " in answer
        wait_until(lambda: server._clients.held_bytes == 80_000)
        one.sendall(b"x" * 10_000)
        assert one.recv(100).startswith(b"HTTP/1.1 400 ")
    wait_until(lambda: server._clients.held_bytes == 0)


@pytest.mark.parametrize(
    "nonsense",
    [b"nonsense\r\n\r\n", b"POST / HTTP/1.1\r\n" + b"a: " + b"x" * 70_000 + b"\r\n\r\n", b"\x16\x03\x01" * 10],
)
def test_malformed_http_returns_400_and_closes_the_connection(server, nonsense):
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(nonsense)
        assert client.recv(1000).startswith(b"HTTP/1.1 400 ")
        assert client.recv(1000) == b""


@pytest.mark.parametrize(
    "beginning",
    [
        b"GET /?",
        b"POST / HTTP/1.1\r\nlong-",
        b"POST / HTTP/1.1\r\nlong: ",
        b"POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1;extension=",
        b"POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n0\r\nlong: ",
    ],
    ids=["url", "name", "value", "chunk", "trailer"],
)
def test_overlong_line_is_rejected_before_it_is_complete(server, beginning):
    with (
        socket.create_connection((server.host, server.port), timeout=HANG_S) as client,
        client.makefile("rb") as answer,
    ):
        client.sendall(beginning + b"x" * 600_000)
        text = answer.read()
    assert text.startswith(b"HTTP/1.1 400 ")
    assert b"at most 65536 bytes" in text


def test_body_does_not_count_towards_the_header_size_limit(server):
    body = b"{" + b" " * 1_000_000 + b"}"
    chunks = (body[at : at + 50] for at in range(0, len(body), 50))
    for sent in (body, chunks):
        assert ask(server, body=sent, headers={"long": "x" * 60_000})[0] == 200


def test_pipelined_requests_are_answered_in_order(server):
    requests = b"".join(
        b"POST / HTTP/1.1\r\nhost: a\r\nx-amz-target: DynamoDB_20120810.%s\r\ncontent-length: 2\r\n\r\n{}" % target
        for target in (b"ListTables", b"Nope", b"DescribeLimits")
    )
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(requests[:30])
        assert ask(server)[0] == 200  # lets the server read the partial request
        client.sendall(requests[30:])
        found = b""
        while b"TableMaxWrite" not in found:
            found += client.recv(65536)
    assert found.index(b"TableNames") < found.index(b"UnknownOperation") < found.index(b"AccountMax")


def test_connection_close_header_is_honoured(server):
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
        found = b""
        while part := client.recv(1000):
            found += part
        assert b"connection: close" in found


def test_non_loopback_address_requires_access_keys_and_tls():
    with pytest.raises(InvalidArgument, match="access keys and TLS"):
        serve(MemorySpace(), "0.0.0.0:0")
    with pytest.raises(InvalidArgument, match="TLS"):
        serve(MemorySpace(), "0.0.0.0:0", keys=KEYS)


def test_address_in_use_raises_address_unavailable(server):
    with pytest.raises(AddressUnavailable):
        serve(MemorySpace(), server.address)


# Signatures.


def signed(server, key="AKIDONE", secret="first secret", body=b"{}", now=None, region="anywhere", monkeypatch=None):
    request = AWSRequest(
        "POST",
        f"{server.url}/",
        {"X-Amz-Target": "DynamoDB_20120810.ListTables", "Content-Type": "application/x-amz-json-1.0"},
        body,
    )
    if now is not None:
        monkeypatch.setattr("botocore.auth.get_current_datetime", lambda *_, **__: now, raising=False)
    SigV4Auth(Credentials(key, secret), "dynamodb", region).add_auth(request)
    return dict(request.headers.items())


def kind(answer):
    return json.loads(answer[2])["__type"].partition("#")[2]


def test_every_configured_access_key_is_accepted(guarded):
    assert ask(guarded, headers=signed(guarded))[0] == 200
    assert ask(guarded, headers=signed(guarded, "AKIDTWO", "second secret", region="us-west-2"))[0] == 200


def test_spaces_after_commas_in_authorization_are_optional(guarded):
    headers = signed(guarded)
    assert ", " in headers["Authorization"]
    assert ask(guarded, headers={**headers, "Authorization": headers["Authorization"].replace(", ", ",")})[0] == 200


def test_missing_wrong_and_malformed_signatures_are_refused(guarded):
    headers = signed(guarded)
    assert kind(ask(guarded)) == "MissingAuthenticationTokenException"
    assert kind(ask(guarded, headers=signed(guarded, "AKIDXXX"))) == "UnrecognizedClientException"
    assert kind(ask(guarded, headers=signed(guarded, secret="wrong"))) == "InvalidSignatureException"
    assert kind(ask(guarded, headers=headers, body=b'{"Limit":1}')) == "InvalidSignatureException"
    assert (
        kind(ask(guarded, headers={**headers, "X-Amz-Target": "DynamoDB_20120810.DescribeLimits"}))
        == "InvalidSignatureException"
    )
    for authorization in (
        "Basic abc",
        "AWS4-HMAC-SHA256 Credential=a",
        "AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host, Signature=b",
        "AWS4-HMAC-SHA256",
    ):
        assert kind(ask(guarded, headers={**headers, "Authorization": authorization})) == "IncompleteSignatureException"


@pytest.mark.parametrize(("minutes", "message"), [(-16, "Signature expired"), (16, "Signature not yet current")])
def test_clock_skew_over_15_minutes_is_rejected(minutes, message):
    from tenure.adapters.dynamodb.errors import ApiError
    from tenure.adapters.dynamodb.signature import check_time

    now = datetime(2026, 12, 17, 12, tzinfo=UTC)
    stamp = (now + timedelta(minutes=minutes)).strftime("%Y%m%dT%H%M%SZ")
    with pytest.raises(ApiError, match=message):
        check_time(stamp, "20261217", now.timestamp())
    check_time("20261217T115000Z", "20261217", now.timestamp())
