"""DynamoDB clients of a multi-group store (hazards G2 and G7 of design 23)."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from tests.harness.ports import free_port
from tests.harness.proxy import Proxy
from tests.harness.served_groups import ServedGroups, create_table
from tests.harness.waiting import HANG_S, wait_until

from tenure.adapters.dynamodb import routing, service

KEY = {"id": {"S": "1"}}
ADD = {"Key": KEY, "UpdateExpression": "ADD n :n", "ExpressionAttributeValues": {":n": {"N": "1"}}}
STREAM = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}}


@pytest.fixture(scope="module")
def clients(shop):
    return [shop.sdk(id) for id in shop.members]


@pytest.fixture(scope="module")
def tables(shop, clients):
    """Descriptions by name: one table in each group, and a sibling of the last."""
    names = [shop.name_in(group, "table") for group in range(3)]
    return {name: create_table(clients[0], name, **STREAM) for name in (*names, f"{names[2]}.lines")}


def test_table_is_served_by_all_members_but_stored_in_one_group(shop, clients, tables):
    for name, table in tables.items():
        before = [shop.status(id)["data_version"] for id in map(shop.leader_of, range(3))]
        for client in clients:
            client.update_item(TableName=table["TableArn"], **ADD)
        found = [one.get_item(TableName=name, Key=KEY, ConsistentRead=True)["Item"]["n"] for one in clients]
        assert found == [{"N": "4"}] * 4
        owner = shop.group_of(name.partition(".")[0])
        assert shop.status(shop.leader_of(owner))["data_version"] >= before[owner] + 4
        clients[1].tag_resource(ResourceArn=table["TableArn"], Tags=[{"Key": "name", "Value": name}])
        assert clients[0].list_tags_of_resource(ResourceArn=table["TableArn"])["Tags"][0]["Value"] == name
    with pytest.raises(ClientError, match="ConditionalCheckFailed"):
        clients[0].put_item(TableName=name, Item=KEY, ConditionExpression="attribute_not_exists(id)")
    large = {"id": {"S": "large"}, "text": {"S": "ä" * 190_000}}
    clients[0].put_item(TableName=name, Item=large)
    assert clients[1].get_item(TableName=name, Key={"id": large["id"]}, ConsistentRead=True)["Item"] == large


def test_router_can_find_the_table_name_for_every_operation():
    without = {"DescribeLimits", "DescribeEndpoints", "ListTables"}
    known = {"table_name", "request_items", "transact_items", "resource_arn", "stream_arn", "shard_iterator"}
    for target, operation in service.OPERATIONS.items():
        names = known & set(operation.decoder.type.__struct_fields__)
        assert len(names) == (target.partition(".")[2] not in without), (
            f"teach {routing.referenced_tables} about {target}"
        )


@pytest.mark.parametrize("size", [1, 3, 4, 100])
def test_listings_merge_all_groups_at_every_page_size(shop, clients, tables, size):
    pages = clients[1].get_paginator("list_tables").paginate(PaginationConfig={"PageSize": size})
    assert [name for page in pages for name in page["TableNames"]] == sorted(tables)
    streams, found, after = shop.sdk(2, "dynamodbstreams"), [], {}
    while after is not None:
        page = streams.list_streams(Limit=size, **after)
        found += [one["TableName"] for one in page["Streams"]]
        after = (
            {"ExclusiveStartStreamArn": page["LastEvaluatedStreamArn"]} if "LastEvaluatedStreamArn" in page else None
        )
    assert found == sorted(tables)


def test_a_stream_is_read_through_another_group(shop, clients, tables):
    streams, (name, table) = shop.sdk(1, "dynamodbstreams"), list(tables.items())[1]
    stream = {"StreamArn": table["LatestStreamArn"]}
    assert [one["StreamArn"] for one in streams.list_streams(TableName=name)["Streams"]] == [stream["StreamArn"]]
    (shard,) = streams.describe_stream(**stream)["StreamDescription"]["Shards"]
    at = streams.get_shard_iterator(**stream, ShardId=shard["ShardId"], ShardIteratorType="LATEST")["ShardIterator"]
    clients[0].put_item(TableName=name, Item={"id": {"S": "streamed"}})
    assert [one["dynamodb"]["Keys"]["id"]["S"] for one in streams.get_records(ShardIterator=at)["Records"]] == [
        "streamed"
    ]
    with pytest.raises(ClientError, match="Invalid ShardIterator"):
        streams.get_records(ShardIterator="nonsense")


def test_transactions_and_batches_require_a_common_table_prefix(shop, clients, tables):
    first, _, *siblings = tables
    key, client = {"id": {"S": "together"}}, clients[0]
    calls = (
        lambda names: client.transact_write_items(
            TransactItems=[{"Put": {"TableName": n, "Item": key}} for n in names]
        ),
        lambda names: client.transact_get_items(TransactItems=[{"Get": {"TableName": n, "Key": key}} for n in names]),
        lambda names: client.batch_write_item(RequestItems={n: [{"PutRequest": {"Item": key}}] for n in names}),
        lambda names: client.batch_get_item(RequestItems={n: {"Keys": [key]} for n in names}),
    )
    for call in calls:
        call(siblings)
        for other in (siblings[0], shop.name_in(0, "same-group")):
            with pytest.raises(ClientError, match=r"ValidationException.*groups.*common prefix"):
                call([first, other])
    assert "Item" not in client.get_item(TableName=first, Key=key, ConsistentRead=True)


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    """Two groups. Member 1 reaches the tables of member 2 through a proxy."""
    store = ServedGroups(tmp_path_factory.mktemp("proxied"), (1, 1), front_ends=("redis", "dynamodb"))
    with Proxy(store.port(2, "dynamodb")) as proxy:
        store.changes[2] = {"dynamodb": proxy.address, "dynamodb_listen": store.address(2, "dynamodb")}
        store.write(store.file)
        with store:
            create_table(store.sdk(2), name := store.name_in(1, "table"))
            yield store, proxy, name


@pytest.mark.parametrize("attempts", [1, 3])
def test_g7_forwarded_write_with_a_lost_reply_is_applied_once(proxied, attempts):
    store, proxy, name = proxied
    owner, key = store.sdk(2), {"id": {"S": f"attempts {attempts}"}}

    def stored():
        return owner.get_item(TableName=name, Key=key, ConsistentRead=True).get("Item", {}).get("n")

    proxy.replies.cut()
    with ThreadPoolExecutor(1) as pool:
        write = pool.submit(store.sdk(1, attempts=attempts).update_item, TableName=name, **ADD | {"Key": key})
        wait_until(stored, "the owner has executed the write")
        proxy.hang_up()
        proxy.replies.heal()
        if attempts == 1:
            assert "may or may not take effect" in str(write.exception(HANG_S))
        else:
            assert write.result(HANG_S)["ResponseMetadata"]["RetryAttempts"] == 1
    assert stored() == {"N": "1"}


@pytest.mark.parametrize("mark", ["copy/1-of-2", "shop/0-of-2", "shop/1-of-3", "shop/1-of-2"])
def test_g2_member_rejects_a_misrouted_request(proxied, mark):
    store, _, name = proxied
    body = f'{{"TableName":"{name}","Key":{{"id":{{"S":"1"}}}}}}'
    head = f"POST / HTTP/1.1\r\nx-tenure-group: {mark}\r\nhost: a\r\nx-amz-target: DynamoDB_20120810.GetItem\r\n"
    for id in (1, 2):  # member 1 does not own the table and must not forward the request
        with socket.create_connection(("127.0.0.1", store.port(id, "dynamodb")), HANG_S) as link:
            link.sendall(f"{head}content-length: {len(body)}\r\n\r\n{body}".encode())  # one send, for the fast path
            assert int(link.recv(4096).split()[1]) == (200 if (id, mark) == (2, "shop/1-of-2") else 503)


def test_list_tables_fails_if_any_group_is_unreachable(proxied):
    store, proxy, name = proxied
    with contextlib.ExitStack() as stack:
        stack.callback(proxy.point, *proxy.targets)
        proxy.point(free_port())
        with pytest.raises(ClientError, match=r"(?i)group 1"):
            store.sdk(1).list_tables()
    assert store.sdk(1).list_tables()["TableNames"] == [name]
