"""The DynamoDB API as an ASGI application."""

import asyncio
import contextlib
import threading
import time

import boto3
import pytest
import uvicorn
from botocore.exceptions import ClientError
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Mount, Route
from tests.harness.dynamo import CREDENTIALS, THINGS
from tests.harness.memory_space import MemorySpace
from tests.harness.waiting import wait_until

from tenure.adapters.dynamodb import Application

KEYS = {"AKID": "secret"}


@contextlib.contextmanager
def served(application):
    server = uvicorn.Server(uvicorn.Config(application, port=0, log_level="warning"))
    thread = threading.Thread(target=server.run)
    thread.start()
    wait_until(lambda: server.started, "the server starts")
    yield f"http://127.0.0.1:{server.servers[0].sockets[0].getsockname()[1]}"
    server.should_exit = True
    thread.join()


@pytest.mark.parametrize("path", ["/", "/dynamodb/", "/a%20b/c/"])
def test_mounted_application_serves_requests_and_checks_signatures(path):
    hello = Route("/hello", lambda _: PlainTextResponse("hello"))
    database = Application(MemorySpace(), keys=KEYS)
    application = Starlette(routes=[hello, Mount(path.replace("%20", " ").rstrip("/"), database)])
    with served(application) as url:
        table = boto3.resource("dynamodb", endpoint_url=url + path, **CREDENTIALS).create_table(**THINGS)
        table.put_item(Item={"p": "é", "s": 1})
        assert table.scan()["Items"] == [{"p": "é", "s": 1}]
        stranger = boto3.client("dynamodb", endpoint_url=url + path, **{**CREDENTIALS, "aws_secret_access_key": "x"})
        with pytest.raises(ClientError, match="InvalidSignatureException"):
            stranger.list_tables()


def test_standalone_application_removes_expired_items():
    space = MemorySpace()
    with served(Application(space)) as url:
        table = boto3.resource("dynamodb", endpoint_url=url, **CREDENTIALS).create_table(**THINGS)
        table.meta.client.update_time_to_live(
            TableName="things", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"}
        )
        table.put_item(Item={"p": "a", "s": 1, "ends": int(time.time()) - 5})
        wait_until(lambda: not table.scan()["Items"], "the item is removed")


def test_a_body_over_the_limit_is_refused():
    parts = iter([{"body": b"x" * 10_000_000, "more_body": True}] * 3)
    sent = []

    async def receive():
        return next(parts)

    async def send(message):
        sent.append(message)

    scope = {"type": "http", "method": "POST", "path": "/", "headers": []}
    asyncio.run(Application(MemorySpace())(scope, receive, send))
    assert sent[0]["status"] == 413
    assert next(parts)  # the body was not fully read
