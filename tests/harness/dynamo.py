"""Runs DynamoDB operations in-process, with plain JSON requests and responses."""

import asyncio
import json
import re
from contextlib import contextmanager

import pytest
from tests.harness.memory_space import MemorySpace

from tenure.adapters.dynamodb.http import Clients, Connection
from tenure.adapters.dynamodb.service import Reply, Service

# For HTTP clients.
CREDENTIALS = {"region_name": "us-east-1", "aws_access_key_id": "AKID", "aws_secret_access_key": "secret"}
THINGS = {
    "TableName": "things",
    "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "s", "KeyType": "RANGE"}],
    "AttributeDefinitions": [
        {"AttributeName": "p", "AttributeType": "S"},
        {"AttributeName": "s", "AttributeType": "N"},
    ],
    "BillingMode": "PAY_PER_REQUEST",
}


ID = re.compile(rb"(date|x-amzn-requestid): [\w ,:]+\r\n")  # headers that vary between responses


class Wire:
    """A transport that records what is written to it."""

    def __init__(self) -> None:
        self.written = b""

    def write(self, data: bytes) -> None:
        self.written += data

    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        pass

    pause_reading = resume_reading = close


class LeavesAll:
    """Replaces the compiled fast path, so that every request takes the general path."""

    def answer(self, data: bytes) -> None:
        pass


class Refusal(Exception):
    """A DynamoDB error response."""

    def __init__(self, status: int, body: dict) -> None:
        self.status = status
        self.body = body
        self.name = body["__type"].partition("#")[2]
        self.message = body.get("message", body.get("Message"))
        super().__init__(f"{self.name}: {self.message}")


class Database:
    """`db("GetItem", TableName="things", Key={...})` runs one operation to completion."""

    def __init__(self, space=None) -> None:
        self.loop = asyncio.new_event_loop()
        self.space = space or MemorySpace(hurried=True)
        self.service = Service(self.space)

    def __call__(self, operation: str, invocation: bytes | None = None, **members):
        return self.raw(operation, json.dumps(members).encode(), invocation)

    def raw(self, operation: str, body: bytes, invocation: bytes | None = None):
        return self.loop.run_until_complete(self.request(operation, body, invocation))

    async def request(self, operation: str, body: bytes, invocation: bytes | None = None):
        target = "DynamoDBStreams_20120810" if operation in STREAMS else "DynamoDB_20120810"
        reply = self.service.reply(f"{target}.{operation}", body, address="here", invocation=invocation)
        if not isinstance(reply, Reply):
            reply = await reply
        answer = json.loads(reply.body) if reply.body else None
        if reply.status != 200:
            raise Refusal(reply.status, answer)
        return answer

    def run(self, work):
        return self.loop.run_until_complete(work)

    def both_ways(self, front, data: bytes) -> tuple[bytes | None, bytes]:
        """Return the responses of the compiled fast path and the general path, without request ids."""

        async def ask():
            short = front.point_reads.answer(data)
            reads, front.point_reads = front.point_reads, LeavesAll()
            connection, wire = Connection(front, Clients()), Wire()
            connection.connection_made(wire)
            connection.data_received(data)
            await asyncio.sleep(0)
            front.point_reads = reads
            return short, wire.written

        short, general = self.run(ask())
        return short and ID.sub(rb"\1\r\n", short), ID.sub(rb"\1\r\n", general)

    def kept_keys(self) -> list[bytes]:
        """All keys that the adapter stores. The store's internal keys begin with a zero byte and are left out."""
        return self.run(self.space.read(lambda reader: [key for key, _ in reader.items(b"\x01")]))

    def table(self, name="things", *, sort=None, kinds=None, **more):
        """Create a table with the key p and optionally s. Keys are strings unless `kinds` says otherwise."""
        kinds = kinds or {}
        names = ["p"] if sort is None else ["p", "s"]
        keys = zip(names, ["HASH", "RANGE"], strict=False)
        defined = dict.fromkeys(names, "S") | ({} if sort is None else {"s": sort}) | kinds
        self(
            "CreateTable",
            TableName=name,
            KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in keys],
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in defined.items()],
            BillingMode="PAY_PER_REQUEST",
            **more,
        )

    def put(self, table="things", **item):
        """Put an item. Attributes may be str, int, or a dict in wire format."""
        return self("PutItem", TableName=table, Item=values(item))

    def get(self, table="things", **key):
        return self("GetItem", TableName=table, Key=values(key), ConsistentRead=True).get("Item")

    def close(self) -> None:
        self.loop.close()


STREAMS = {"ListStreams", "DescribeStream", "GetShardIterator", "GetRecords"}


def value(plain):
    if isinstance(plain, str):
        return {"S": plain}
    return {"N": str(plain)} if isinstance(plain, int) else plain


def values(item):
    return {name: value(plain) for name, plain in item.items()}


@contextmanager
def refused(name: str, message: str = ""):
    """Expect the AWS exception of this name, with this text in its message."""
    with pytest.raises(Refusal) as caught:
        yield caught
    assert caught.value.name == name, caught.value
    assert re.search(message, caught.value.message or ""), f"{message!r} is not in {caught.value.message!r}"


def invalid(message: str = ""):
    return refused("ValidationException", message)
