"""DynamoDB writes with random sizes, compared with the same adapter backed by an in-memory dict."""

import base64

from tests.harness.dynamo import Refusal

from .pair import Full, check_equal

TABLE = {"TableName": "things"}
INDEX = {
    "IndexName": "index",
    "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}


def create_table(database, *, with_stream):
    stream = {"StreamEnabled": with_stream} | ({"StreamViewType": "NEW_AND_OLD_IMAGES"} if with_stream else {})
    database.table(sort="B", kinds={"g": "S"}, GlobalSecondaryIndexes=[INDEX], StreamSpecification=stream)


def answer(database, operation, request):
    try:
        return database(operation, **request)
    except Refusal as refusal:
        if "max_memory_bytes" in refusal.message:
            raise Full from None
        if refusal.status != 400:
            raise
        return refusal.body


class Items:
    """One DynamoDB scenario. Most sizes are clamped to DynamoDB's limits; oversized requests must be rejected."""

    def __init__(self, sizes, ours, theirs):
        self.sizes, self.ours, self.theirs = sizes, ours, theirs
        self.is_valid = sizes.random() < 0.8

    def call(self, operation, **request):
        found = answer(self.ours, operation, request)
        check_equal(found, answer(self.theirs, operation, request), (operation, request))
        return found

    def within(self, data, limit):
        return data[-limit:] or b"x" if self.is_valid else data

    def text(self, role, limit):
        return self.within(self.sizes.letters(role), limit).decode()

    def key(self):
        sort = base64.b64encode(self.within(self.sizes.data("member"), 1024)).decode()
        return {"p": {"S": self.text("key", 2048)}, "s": {"B": sort}}

    def value(self, count):
        limit = 190_000 // max(count, 1)
        texts = [self.text("value", limit) for _ in range(count)]
        return self.sizes.choice(
            [
                {"S": self.text("value", 400_000)},
                {"SS": sorted(set(texts))},
                {"L": [{"S": text} for text in texts]},
                {"M": {self.text("member", min(limit, 65_535)): {"S": text} for text in texts}},
            ]
        )

    def item(self, key, count=1):
        return {self.text("member", 1024): self.value(count), "g": {"S": self.text("key", 2048)}} | key

    def update(self, key, count=1):
        value = self.value(count)
        return TABLE | {
            "Key": key,
            "UpdateExpression": ("ADD #a :v" if "SS" in value else "SET #a = :v")
            + self.sizes.choice(["", " REMOVE g"]),
            "ExpressionAttributeNames": {"#a": self.text("member", 65_535)},
            "ExpressionAttributeValues": {":v": value},
        }

    def keys(self, limit):
        return [self.key() for _ in range(min(self.sizes.several(), limit + (not self.is_valid)))]

    def write(self):
        key, count = self.key(), self.sizes.count
        self.call("PutItem", **TABLE, Item=self.item(key, count), ReturnValues="ALL_OLD")
        self.call("UpdateItem", **self.update(key, count), ReturnValues="ALL_NEW")
        self.call("GetItem", **TABLE, Key=key, ConsistentRead=True)
        self.call(
            "BatchWriteItem",
            RequestItems={"things": [{"PutRequest": {"Item": self.item(one)}} for one in self.keys(25)]},
        )
        writes = [
            self.sizes.choice([{"Put": TABLE | {"Item": self.item(one)}}, {"Update": self.update(one)}])
            for one in self.keys(99)
        ]
        self.call("TransactWriteItems", TransactItems=[*writes, {"Delete": TABLE | {"Key": key}}])

    def compare_and_thin_out(self):
        """Compare the tables, then delete all items but one, which is kept for the next scenario and the restart."""
        self.call("Scan", **TABLE, IndexName="index")
        while items := self.call("Scan", **TABLE, ConsistentRead=True)["Items"][1:]:
            for item in items:
                self.call("DeleteItem", **TABLE, Key={"p": item["p"], "s": item["s"]}, ReturnValues="ALL_OLD")
