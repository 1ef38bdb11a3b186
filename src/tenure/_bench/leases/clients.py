"""Minimal Redis and DynamoDB clients. They repeat one prepared request, to keep their own overhead low."""

import contextlib
import hashlib
import json
import socket
from functools import partial
from typing import NamedTuple
lazy from array import array
lazy from collections.abc import Callable, Iterator

from tenure._bench.leases.loads import time_load
from tenure._bench.leases.relay import HOST, disable_nagle
from tenure._wire.resp import encode_command, encode_reply
lazy from tenure._bench.leases.loads import Load

KEY, VALUE = b"flag", b"v" * 64
SCRIPT = b"if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('GET', KEYS[1]) end"
TABLE, ITEM_KEY = "flags", {"name": {"S": KEY.decode()}}
HTTP_OK = b"HTTP/1.1 200"
# Prefixes of the error replies that a member sends when it times out waiting for a leader or a majority. HTTP 500 is
# the DynamoDB equivalent of -UNKNOWN.
TRANSIENT_ERROR_PREFIXES = (b"-CLUSTERDOWN", b"-TRYAGAIN", b"-UNKNOWN", b"-LOADING", b"HTTP/1.1 500", b"HTTP/1.1 503")
REPLY_TIMEOUT_S = 20.0


class Exchange(NamedTuple):
    """A request, the port to send it to, and the expected prefix and suffix of the reply."""

    port: int
    request: bytes
    beginning: bytes
    ending: bytes


def run_exchange(connection: socket.socket, exchange: Exchange) -> None:
    connection.sendall(exchange.request)
    reply = b""
    while not reply.endswith(exchange.ending):
        chunk = connection.recv(4096)
        reply += chunk
        if not chunk or not exchange.beginning.startswith(reply[: len(exchange.beginning)]):
            error = TimeoutError if reply.startswith(TRANSIENT_ERROR_PREFIXES) else RuntimeError
            raise error(f"unexpected reply {reply!r} to {exchange.request!r}")


@contextlib.contextmanager
def connected(exchange: Exchange) -> Iterator[Callable[[], None]]:
    """Open a connection, and yield a function that sends the request and checks the reply."""
    with disable_nagle(socket.create_connection((HOST, exchange.port), REPLY_TIMEOUT_S)) as connection:
        yield partial(run_exchange, connection, exchange)


def run_exchange_once(exchange: Exchange) -> None:
    with connected(exchange) as call:
        call()


def redis_exchange(port: int, reply: object, *command: bytes) -> Exchange:
    encoded = encode_reply(reply)
    return Exchange(port, encode_command(command), encoded, encoded)


def dynamodb_exchange(port: int, operation: str, ending: bytes, **arguments: object) -> Exchange:
    body = json.dumps({"TableName": TABLE, **arguments})
    head = (
        f"POST / HTTP/1.1\r\nHost: {HOST}:{port}\r\nContent-Type: application/x-amz-json-1.0\r\n"
        f"X-Amz-Target: DynamoDB_20120810.{operation}\r\nX-Amz-Date: 20260101T000000Z\r\n"
        "Authorization: AWS4-HMAC-SHA256 Credential=bench/20260101/us-east-1/dynamodb/aws4_request, "
        f"SignedHeaders=host;x-amz-date;x-amz-target, Signature=00\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    return Exchange(port, (head + body).encode(), HTTP_OK, ending)


def prepare_set(port: int) -> Exchange:
    """Return a `SET` of `KEY`."""
    return redis_exchange(port, "OK", b"SET", KEY, VALUE)


def prepare_get(port: int) -> Exchange:
    """Return a `GET` of `KEY`."""
    return redis_exchange(port, VALUE, b"GET", KEY)


def prepare_script(port: int) -> Exchange:
    """Load a script that reads `KEY` twice, and return an `EVALSHA` request that runs it."""
    digest = hashlib.sha1(SCRIPT, usedforsecurity=False).hexdigest().encode()
    run_exchange_once(redis_exchange(port, digest, b"SCRIPT", b"LOAD", SCRIPT))
    return redis_exchange(port, VALUE, b"EVALSHA", digest, b"1", KEY)


def prepare_get_item(port: int) -> Exchange:
    """Create a table with one item, and return a consistent `GetItem` for it."""
    schema = {
        "KeySchema": [{"AttributeName": "name", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "name", "AttributeType": "S"}],
    }
    run_exchange_once(dynamodb_exchange(port, "CreateTable", b"}", BillingMode="PAY_PER_REQUEST", **schema))
    run_exchange_once(dynamodb_exchange(port, "PutItem", b"{}", Item={**ITEM_KEY, "value": {"S": VALUE.decode()}}))
    return dynamodb_exchange(port, "GetItem", b'"}}}', Key=ITEM_KEY, ConsistentRead=True)


class Clients:
    """Runs the clients in a separate process, as in a real deployment."""

    def time(self, exchange: Exchange, load: Load, seconds: float) -> array[int]:
        """Repeat the exchange under `load`, and return the latencies in nanoseconds."""
        with contextlib.ExitStack() as stack:
            return time_load([stack.enter_context(connected(exchange)) for _ in range(load.callers)], load, seconds)
