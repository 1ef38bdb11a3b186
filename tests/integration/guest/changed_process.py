"""A host program that changes its process and then uses tenure. `test_changed_process.py` runs it.

The first argument is code to run before anything is opened, and the second is code to run once the servers listen.
The working directory must contain the credentials that the test prepares.
"""

import asyncio
import contextlib
import http.client
import json
import os
import socket
import ssl
import stat
import sys
from dataclasses import replace
from pathlib import Path

import redis
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
import tenure.admin
from tenure._remote import connection
from tenure.adapters import dynamodb
from tenure.admin.tls import ServerCertificate

FOLDER = Path.cwd()
SECRET = "s" * 40
REPLIES = {
    ("INCRBYFLOAT", "total", "2"): b"2",
    ("HINCRBYFLOAT", "cart", "sum", "0.5"): b"0.5",
    ("ZADD", "due", "1.25", "job"): 1,
    ("ZSCORE", "due", "job"): b"1.25",
    ("ZCOUNT", "due", "0.5", "(2.5"): 1,
    ("BLPOP", "empty", "0.01"): None,
    ("EVAL", "return cjson.encode(cjson.decode('[1,2,3.5]'))", 0): b"[1,2,3.5]",
    ("EVAL", "redis.call('set', KEYS[1], 5/2) return redis.call('get', KEYS[1])", 1, "half"): b"2.5",
    ("EVAL", "return string.find(ARGV[1], '%a')", 0, b"\xe4a"): 2,
}


def check_standard_streams():
    for descriptor in (0, 1, 2):
        target = Path(f"/proc/self/fd/{descriptor}").readlink()
        assert target == Path(os.devnull), f"descriptor {descriptor} is {target}"


def check_numbers(address):
    with redis.Redis.from_url(f"redis://{address}", protocol=2, socket_timeout=HANG_S) as client:
        client.response_callbacks.clear()
        for command, expected in REPLIES.items():
            assert (reply := client.execute_command(*command)) == expected, (command, reply)


def dynamodb_request(key, operation, **members):
    body = json.dumps(members)
    headers = {"Host": "localhost", "X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Length": str(len(body))}
    request = AWSRequest("POST", "http://localhost/", headers | {"Content-Type": "application/x-amz-json-1.0"}, body)
    SigV4Auth(Credentials(key, SECRET), "dynamodb", "us-east-1").add_auth(request)
    return "\r\n".join(["POST / HTTP/1.1", *map(": ".join, request.headers.items()), "", body]).encode()


def is_accepted(server, request):
    with socket.create_connection(("127.0.0.1", server.port), HANG_S) as client:
        client.sendall(request)
        with http.client.HTTPResponse(client) as response:
            response.begin()
            response.read()
            return response.status == 200


def check_clients_that_hang_up(server, request):
    for _ in range(10):
        with socket.create_connection(("127.0.0.1", server.port), HANG_S) as client:
            client.sendall(request)
        assert is_accepted(server, request)


def create_large_table(server):
    key = [{"AttributeName": "k", "KeyType": "HASH", "AttributeType": "S"}]
    table = {"BillingMode": "PAY_PER_REQUEST", "KeySchema": key, "AttributeDefinitions": key}
    assert is_accepted(server, dynamodb_request("OLD", "CreateTable", TableName="large", **table))
    for name in "abc":
        item = {"k": {"S": name}, "v": {"S": "x" * 300_000}}
        assert is_accepted(server, dynamodb_request("OLD", "PutItem", TableName="large", Item=item))


def write_access_key(key):
    (FOLDER / "keys").touch(0o600)
    (FOLDER / "keys").write_text(f"[shop]\naws_access_key_id = {key}\naws_secret_access_key = {SECRET}\n")


def check_renewed_credentials(tables, tls_ports):
    write_access_key("RENEWED")
    for name in ("certificate", "key"):
        (FOLDER / f"renewed-{name}").replace(FOLDER / name)
    wait_until(lambda: is_accepted(tables, dynamodb_request("RENEWED", "ListTables")), "the new access key is accepted")
    assert not is_accepted(tables, dynamodb_request("OLD", "ListTables"))
    renewed = (FOLDER / "certificate").read_text()
    wait_until(
        lambda: all(ssl.get_server_certificate(("127.0.0.1", port)) == renewed for port in tls_ports),
        "the new certificate is served",
    )


async def write_to_stopped_member(store):
    connection.LIVENESS_CHECK_AFTER_S = HANG_S  # reuse the blocking connection without checking it first
    with tenure.connect(store.engine.redis_address, timeout=HANG_S) as remote:
        remote["a"] = b"1"
        await remote.aio.set("a", b"2")
        store.close()
        with contextlib.suppress(tenure.TenureError):
            remote.set("a", bytes(200_000), timeout=0.2)
        writes = [remote.aio.set("a", bytes(200_000), timeout=0.2) for _ in range(5)]
        await asyncio.gather(*writes, return_exceptions=True)


def main(before, after):
    write_access_key("OLD")
    with_tls = replace(STABLE, certificate_file="certificate", key_file="key")
    exec(before)
    with (
        tenure.open("parent/data", redis="127.0.0.1:0", config=STABLE) as store,
        tenure.open("encrypted", redis="127.0.0.1:0", config=with_tls) as encrypted,
        tenure.admin.serve(store, "127.0.0.1:0") as admin,
        tenure.admin.serve(store, "127.0.0.1:0", certificate=ServerCertificate("certificate", "key")) as https,
        dynamodb.serve(store, "127.0.0.1:0", keys_file="keys") as tables,
    ):
        exec(after)
        check_standard_streams()
        check_numbers(store.engine.redis_address)
        check_clients_that_hang_up(admin, b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        create_large_table(tables)
        check_clients_that_hang_up(tables, dynamodb_request("OLD", "Scan", TableName="large"))
        check_renewed_credentials(tables, [https.port, int(encrypted.engine.redis_address.rpartition(":")[2])])
        asyncio.run(write_to_stopped_member(store))
    writable = [path for path in FOLDER.rglob("*") if path.stat().st_mode & stat.S_IWOTH]
    assert not writable, f"every user can write to {writable}"


if __name__ == "__main__":
    sys.stderr = Path("errors").open("w", buffering=1)  # noqa: SIM115 - descriptor 2 may be closed before a failure
    main(*sys.argv[1:])
