"""Builds the table descriptions that DescribeTable and related operations return."""

from itertools import islice
from typing import Any

from tenure.adapters.dynamodb import keys, values
from tenure.adapters.dynamodb.schema import prefix, scan_in_batches
lazy from tenure.adapters.dynamodb.operation import RequestContext
lazy from tenure.adapters.dynamodb.schema import Index, KeyNames, Table
lazy from tenure.adapters.space import Reader

__all__ = ["arn", "deleted_table_description", "stream_arn", "table_description"]

MAX_COUNTED_ITEMS = 1000  # maximum number of items to count during a request
COUNTS_PREFIX = b"N"


def arn(table: str, context: RequestContext) -> str:
    """Return a table's ARN."""
    return f"arn:aws:dynamodb:{context.region}:{context.account}:table/{table}"


def stream_arn(table: Table, context: RequestContext) -> str:
    """Return the ARN of a table's stream."""
    assert table.stream is not None
    return f"{arn(table.name, context)}/stream/{table.stream.label}"


def count_and_size(reader: Reader, number: int) -> tuple[int, int]:
    """Return a table's item count and size. For a large table, these come from the last background count."""
    start = prefix(number)
    sizes = [
        values.recorded_size(record)
        for _, record in islice(scan_in_batches(reader, start, keys.prefix_end(start)), MAX_COUNTED_ITEMS + 1)
    ]
    if len(sizes) > MAX_COUNTED_ITEMS and (kept := reader.get(COUNTS_PREFIX + start)) is not None:
        return int.from_bytes(kept[:8], "big"), int.from_bytes(kept[8:], "big")
    return len(sizes), sum(sizes)


def table_description(reader: Reader, table: Table, context: RequestContext) -> dict[str, Any]:
    """Return the full description of a table."""
    items, size = count_and_size(reader, table.number)
    fields: dict[str, Any] = {
        "TableName": table.name,
        "TableStatus": "ACTIVE",
        "TableArn": arn(table.name, context),
        "TableId": table.id,
        "CreationDateTime": table.created,
        "KeySchema": describe_key_schema(table.key),
        "AttributeDefinitions": [{"AttributeName": name, "AttributeType": kind} for name, kind in table.kinds.items()],
        "ProvisionedThroughput": describe_throughput(table.units),
        "WarmThroughput": warm_throughput(table.units, table.warm_units),
        "ItemCount": items,
        "TableSizeBytes": size,
        "DeletionProtectionEnabled": table.protected,
    }
    fields |= describe_billing(table) | describe_on_demand_limits(table, table.most_requests)
    if table.table_class is not None:
        fields["TableClassSummary"] = {"TableClass": table.table_class}
    for kind, everywhere in (("LocalSecondaryIndexes", False), ("GlobalSecondaryIndexes", True)):
        indexes = [
            index_description(table, index, items, size, context)
            for index in table.indexes
            if index.everywhere is everywhere
        ]
        if indexes:
            fields[kind] = indexes
    if table.stream is not None:
        fields["LatestStreamArn"] = stream_arn(table, context)
        fields["LatestStreamLabel"] = table.stream.label
        if table.stream.enabled:
            fields["StreamSpecification"] = {"StreamEnabled": True, "StreamViewType": table.stream.view}
    return fields


def deleted_table_description(table: Table, context: RequestContext) -> dict[str, Any]:
    """Return the response of DeleteTable."""
    return {
        "TableName": table.name,
        "TableStatus": "DELETING",
        "TableArn": arn(table.name, context),
        "TableId": table.id,
        "ProvisionedThroughput": describe_throughput(table.units),
        "ItemCount": 0,
        "TableSizeBytes": 0,
        "DeletionProtectionEnabled": False,
        **describe_billing(table),
    }


def index_description(table: Table, index: Index, items: int, size: int, context: RequestContext) -> dict[str, Any]:
    """Describe one index. Its entries only point to items, so it is reported as having the table's size."""
    fields: dict[str, Any] = {
        "IndexName": index.name,
        "IndexArn": f"{arn(table.name, context)}/index/{index.name}",
        "KeySchema": describe_key_schema(index.key),
        "Projection": {"ProjectionType": index.projection},
        "ItemCount": items,
        "IndexSizeBytes": size,
    }
    if index.attributes:
        fields["Projection"]["NonKeyAttributes"] = index.attributes
    if index.everywhere:
        fields["IndexStatus"] = "ACTIVE" if index.complete else "CREATING"
        if not index.complete:
            fields["Backfilling"] = True
        fields["ProvisionedThroughput"] = describe_throughput(index.units)
        fields["WarmThroughput"] = warm_throughput(index.units, index.warm_units)
        fields |= describe_on_demand_limits(table, index.most_requests)
    return fields


def describe_key_schema(key: KeyNames) -> list[dict[str, str]]:
    """Describe a key schema in the wire format."""
    return [
        {"AttributeName": name, "KeyType": kind} for name, kind in zip(key.names(), ("HASH", "RANGE"), strict=False)
    ]


def describe_throughput(units: tuple[int, int]) -> dict[str, int]:
    """Describe the provisioned throughput, which is not enforced."""
    return {"NumberOfDecreasesToday": 0, "ReadCapacityUnits": units[0], "WriteCapacityUnits": units[1]}


def describe_billing(table: Table) -> dict[str, Any]:
    """Describe the billing mode of an on-demand table."""
    if table.on_demand_since is None:
        return {}
    since = {"BillingMode": "PAY_PER_REQUEST", "LastUpdateToPayPerRequestDateTime": table.on_demand_since}
    return {"BillingModeSummary": since}


def describe_on_demand_limits(table: Table, units: tuple[int, int] | None) -> dict[str, Any]:
    """Describe the on-demand throughput limits, if any."""
    names = ("MaxReadRequestUnits", "MaxWriteRequestUnits")
    limits = {name: limit for name, limit in zip(names, units or (-1, -1), strict=True) if limit >= 0}
    return {"OnDemandThroughput": limits} if limits and table.on_demand_since is not None else {}


def warm_throughput(units: tuple[int, int], wanted: tuple[int, int] | None) -> dict[str, Any]:
    """Describe the warm throughput. Terraform polls until this field appears."""
    reads, writes = wanted or (0, 0)
    return {
        "ReadUnitsPerSecond": reads or units[0] or 12_000,
        "WriteUnitsPerSecond": writes or units[1] or 4_000,
        "Status": "ACTIVE",
    }
