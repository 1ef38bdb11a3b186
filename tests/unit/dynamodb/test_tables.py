"""Tests for table management."""

from typing import Any

import msgspec
import pytest
from tests.harness.dynamo import invalid, refused

from tenure.adapters.dynamodb.maintenance import Maintenance
from tenure.adapters.dynamodb.schema import TABLE_PREFIX

KEY = [{"AttributeName": "p", "KeyType": "HASH"}]
BOTH = [*KEY, {"AttributeName": "s", "KeyType": "RANGE"}]
ON_DEMAND = {"BillingMode": "PAY_PER_REQUEST"}


def defined(**kinds):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in kinds.items()]


def index(name="idx", keys=BOTH, **projection):
    return {"IndexName": name, "KeySchema": keys, "Projection": projection or {"ProjectionType": "ALL"}}


def test_describe_table_returns_the_fields_that_clients_need(table):
    table.put(p="k")
    told = table("DescribeTable", TableName="things")["Table"]
    assert told["TableStatus"] == "ACTIVE"
    assert told["KeySchema"] == KEY
    assert told["ItemCount"] == 1
    assert told["TableSizeBytes"] == 2
    assert told["ProvisionedThroughput"] == {
        "NumberOfDecreasesToday": 0,
        "ReadCapacityUnits": 0,
        "WriteCapacityUnits": 0,
    }
    assert told["BillingModeSummary"]["BillingMode"] == "PAY_PER_REQUEST"
    assert "LastUpdateToPayPerRequestDateTime" in told["BillingModeSummary"]
    assert told["WarmThroughput"]["Status"] == "ACTIVE"  # Terraform waits for it
    assert told["DeletionProtectionEnabled"] is False
    assert isinstance(told["CreationDateTime"], float)
    assert len(told["TableId"]) == 36
    assert "GlobalSecondaryIndexes" not in told


def test_creating_an_existing_table_raises_resource_in_use(table):
    with refused("ResourceInUseException", "Table already exists: things"):
        table.table()


@pytest.mark.parametrize(
    ("members", "message"),
    [
        (
            {"AttributeDefinitions": defined(p="S", s="S"), **ON_DEMAND},
            "Number of attributes in KeySchema does not exactly match number of attributes defined",
        ),
        (
            {"AttributeDefinitions": defined(q="S"), **ON_DEMAND},
            "Some index key attributes are not defined in AttributeDefinitions",
        ),
        ({}, "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED"),
        (
            {**ON_DEMAND, "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}},
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified",
        ),
        (
            {**ON_DEMAND, "AttributeDefinitions": defined(p="S") * 2},
            "Duplicate AttributeName in AttributeDefinitions: p",
        ),
        ({**ON_DEMAND, "ResourcePolicy": "{}"}, "ResourcePolicy is not supported by tenure"),
        ({**ON_DEMAND, "TableName": "ab"}, "'ab' at 'tableName' .* length greater than or equal to 3"),
        ({**ON_DEMAND, "TableName": "a" * 256}, "length less than or equal to 255"),
        ({**ON_DEMAND, "TableName": "a b c"}, "regular expression pattern"),
        ({**ON_DEMAND, "TableName": ""}, "length greater than or equal to 1"),
        (
            {**ON_DEMAND, "KeySchema": [{"AttributeName": "p", "KeyType": "RANGE"}]},
            "The first KeySchemaElement is not a HASH key type",
        ),
        ({**ON_DEMAND, "KeySchema": [*KEY, *KEY]}, "The second KeySchemaElement is not a RANGE key type"),
        ({**ON_DEMAND, "KeySchema": []}, "length greater than or equal to 1"),
        ({**ON_DEMAND, "AttributeDefinitions": defined(p="X")}, "enum value set"),
        ({**ON_DEMAND, "LocalSecondaryIndexes": [index()]}, "does not have a range key, which is required"),
        ({**ON_DEMAND, "GlobalSecondaryIndexes": []}, "List of GlobalSecondaryIndexes is empty"),
        ({**ON_DEMAND, "GlobalSecondaryIndexes": [index(keys=KEY), index(keys=KEY)]}, "Duplicate index name: idx"),
        (
            {**ON_DEMAND, "GlobalSecondaryIndexes": [index(keys=KEY, ProjectionType="INCLUDE")]},
            "NonKeyAttributes is not specified",
        ),
        (
            {**ON_DEMAND, "GlobalSecondaryIndexes": [index(keys=KEY, ProjectionType="ALL", NonKeyAttributes=["a"])]},
            "ProjectionType is ALL, but NonKeyAttributes is specified",
        ),
        (
            {**ON_DEMAND, "GlobalSecondaryIndexes": [index(f"idx{number}", keys=KEY) for number in range(21)]},
            "exceeds per-table limit of 20",
        ),
        ({**ON_DEMAND, "Tags": [{"Key": "a", "Value": "b!"}]}, "characters that are not allowed"),
        ({**ON_DEMAND, "Tags": [{"Key": "a", "Value": "b"}] * 2}, "Duplicate tag key"),
        ({**ON_DEMAND, "StreamSpecification": {"StreamEnabled": True}}, "StreamViewType is required"),
    ],
)
def test_invalid_table_definition_is_rejected(db, members, message):
    with invalid(message):
        db(
            "CreateTable",
            **{"TableName": "things", "KeySchema": KEY, "AttributeDefinitions": defined(p="S"), **members},
        )
    assert db("ListTables") == {"TableNames": []}


@pytest.mark.parametrize("operation", ["DescribeTable", "DeleteTable", "DescribeTimeToLive"])
def test_error_names_the_missing_table(db, operation):
    with refused("ResourceNotFoundException", "Requested resource not found: Table: nowhere not found"):
        db(operation, TableName="nowhere")


def test_list_tables_is_sorted_and_paginated(db):
    for name in ("ccc", "aaa", "bbb", "aaa.b"):
        db.table(name)
    assert db("ListTables") == {"TableNames": ["aaa", "aaa.b", "bbb", "ccc"]}
    page = db("ListTables", Limit=2)
    assert page == {"TableNames": ["aaa", "aaa.b"], "LastEvaluatedTableName": "aaa.b"}
    assert db("ListTables", Limit=2, ExclusiveStartTableName="aaa.b") == {"TableNames": ["bbb", "ccc"]}
    with invalid():
        db("ListTables", Limit=101)


def test_deleted_table_disappears_at_once_and_is_purged_later(table):
    for number in range(500):
        table.put(p=f"k{number}")
    told = table("DeleteTable", TableName="things")["TableDescription"]
    assert told["TableStatus"] == "DELETING"
    assert told["BillingModeSummary"]["BillingMode"] == "PAY_PER_REQUEST"
    assert "KeySchema" not in told
    with refused("ResourceNotFoundException"):
        table.get(p="k1")
    table.table()
    assert table("Scan", TableName="things")["Count"] == 0
    table("DeleteTable", TableName="things")
    maintenance = Maintenance(table.space)
    for _ in range(5):
        table.run(maintenance.round())
    assert sorted(key[:1] for key in table.kept_keys()) == [b"C"]


def test_deletion_protection_blocks_delete_table(table):
    table("UpdateTable", TableName="things", DeletionProtectionEnabled=True)
    with invalid("protected against deletion"):
        table("DeleteTable", TableName="things")


def test_billing_mode_and_throughput_can_be_updated(table):
    units = {"ReadCapacityUnits": 5, "WriteCapacityUnits": 6}
    with invalid("must both be specified"):
        table("UpdateTable", TableName="things", BillingMode="PROVISIONED")
    told = table("UpdateTable", TableName="things", BillingMode="PROVISIONED", ProvisionedThroughput=units)[
        "TableDescription"
    ]
    assert told["ProvisionedThroughput"]["WriteCapacityUnits"] == 6
    assert "BillingModeSummary" not in told
    with invalid("The provisioned throughput for the table will not change. .* Requested WriteCapacityUnits: 6"):
        table("UpdateTable", TableName="things", ProvisionedThroughput=units)
    more = {**units, "ReadCapacityUnits": 7}
    assert (
        described(table, "UpdateTable", ProvisionedThroughput=more)["ProvisionedThroughput"]["ReadCapacityUnits"] == 7
    )


def described(db, operation="DescribeTable", **members):
    (told,) = db(operation, TableName="things", **members).values()
    return told


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({}, "At least one of ProvisionedThroughput, .* is required"),
        ({"AttributeDefinitions": defined(p="S")}, "At least one of"),
        ({"GlobalSecondaryIndexUpdates": []}, "At least one of"),
        ({"ReplicaUpdates": [{"Create": {"RegionName": "eu-west-1"}}]}, "ReplicaUpdates is not supported by tenure"),
        ({"TableClass": "STANDARD", "MultiRegionConsistency": "STRONG"}, "MultiRegionConsistency is not supported"),
    ],
)
def test_invalid_update_table_request_is_rejected(table, members, message):
    with invalid(message):
        table("UpdateTable", TableName="things", **members)


def test_on_demand_throughput_settings_are_stored(db):
    most = {"MaxReadRequestUnits": 10, "MaxWriteRequestUnits": 20}
    wanted = {**index("idx", defined_keys("q")), "OnDemandThroughput": {"MaxReadRequestUnits": 3}}
    db.table(OnDemandThroughput=most, kinds={"q": "S"}, GlobalSecondaryIndexes=[wanted])
    told = described(db)
    assert told["OnDemandThroughput"] == most
    assert told["GlobalSecondaryIndexes"][0]["OnDemandThroughput"] == {"MaxReadRequestUnits": 3}
    fewer = {"OnDemandThroughput": {"MaxReadRequestUnits": -1}}
    update = {"Update": {"IndexName": "idx", "OnDemandThroughput": {"MaxWriteRequestUnits": 4}}}
    told = described(db, "UpdateTable", **fewer, GlobalSecondaryIndexUpdates=[update])
    assert told["OnDemandThroughput"] == {"MaxWriteRequestUnits": 20}
    assert told["GlobalSecondaryIndexes"][0]["OnDemandThroughput"] == {**most, "MaxReadRequestUnits": 3} | {
        "MaxWriteRequestUnits": 4
    }
    assert "OnDemandThroughput" not in described(
        db, "UpdateTable", OnDemandThroughput={"MaxWriteRequestUnits": -1}, DeletionProtectionEnabled=False
    )


def test_warm_throughput_is_stored(db):
    db.table(WarmThroughput={"ReadUnitsPerSecond": 13_000})
    told = described(db)
    assert told["WarmThroughput"] == {
        "ReadUnitsPerSecond": 13_000,
        "WriteUnitsPerSecond": 4_000,
        "Status": "ACTIVE",
    }


@pytest.mark.parametrize("encryption", [{"Enabled": True}, {"SSEType": "KMS", "KMSMasterKeyId": "alias/one"}])
def test_encryption_can_only_be_turned_off(db, encryption):
    with invalid("encrypted volume"):
        db.table(SSESpecification=encryption)
    db.table(SSESpecification={"Enabled": False})
    with invalid("encrypted volume"):
        described(db, "UpdateTable", SSESpecification=encryption)
    assert "SSEDescription" not in described(db, "UpdateTable", SSESpecification={"Enabled": False})


def test_point_in_time_recovery_can_only_be_turned_off(table):
    def told(operation="DescribeContinuousBackups", **members):
        return described(table, operation, **members)["PointInTimeRecoveryDescription"]

    def wanted(**members):
        return {"PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": True, **members}}

    assert told() == {"PointInTimeRecoveryStatus": "DISABLED"}
    with invalid("tenure backup"):
        told("UpdateContinuousBackups", **wanted())
    assert told("UpdateContinuousBackups", **wanted(PointInTimeRecoveryEnabled=False)) == {
        "PointInTimeRecoveryStatus": "DISABLED"
    }
    with invalid("less than or equal to 35"):
        told("UpdateContinuousBackups", **wanted(RecoveryPeriodInDays=36))
    off = wanted(PointInTimeRecoveryEnabled=False)
    for operation, members in (("DescribeContinuousBackups", {}), ("UpdateContinuousBackups", off)):
        with refused("TableNotFoundException", "Table not found: nowhere"):
            table(operation, TableName="nowhere", **members)


# The first version's table record.
Former = msgspec.defstruct(
    "Former",
    [
        *((name, Any) for name in ("name", "id", "created", "number", "key", "kinds", "indexes", "expiry", "stream")),
        *((name, Any) for name in ("units", "on_demand_since", "protected", "table_class", "tags")),
        ("encrypted", bool, False),
    ],
)


def test_table_record_survives_a_rewrite_by_an_earlier_version(table):
    before = described(table)
    record = table.run(table.space.read(lambda reader: reader.get(TABLE_PREFIX + b"things")))
    rewritten = msgspec.json.encode(msgspec.json.decode(record, type=Former))
    table.run(table.space.write(lambda writer: writer.put(TABLE_PREFIX + b"things", rewritten)))
    assert described(table) == before
    assert table("DescribeContinuousBackups", TableName="things")


def test_protection_in_a_stored_table_record_is_not_reported(table):
    before = described(table), described(table, "DescribeContinuousBackups")
    record = msgspec.json.decode(table.run(table.space.read(lambda reader: reader.get(TABLE_PREFIX + b"things"))))
    record |= {"encrypted": True, "encryption_key": "alias/one", "recovery_days": 35}
    table.run(table.space.write(lambda writer: writer.put(TABLE_PREFIX + b"things", msgspec.json.encode(record))))
    assert (described(table), described(table, "DescribeContinuousBackups")) == before


def defined_keys(*names):
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


def test_tags_can_be_added_listed_and_removed(table):
    arn = table("DescribeTable", TableName="things")["Table"]["TableArn"]
    for part in ("index/idx", "stream/2026"):
        with invalid("Invalid ResourceArn"):
            table("TagResource", ResourceArn=f"{arn}/{part}", Tags=[{"Key": "a", "Value": "1"}])
    assert table("TagResource", ResourceArn=arn, Tags=[{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]) is None
    table("UntagResource", ResourceArn=arn, TagKeys=["a", "zz"])
    assert table("ListTagsOfResource", ResourceArn=arn) == {"Tags": [{"Key": "b", "Value": ""}]}
    with invalid():
        table("TagResource", ResourceArn=arn, Tags=[])
    with invalid():
        table("ListTagsOfResource", ResourceArn="things")
    with refused("ResourceNotFoundException"):
        table("ListTagsOfResource", ResourceArn=arn.replace("things", "nowhere"))


def test_auxiliary_describe_calls_work_and_partiql_is_rejected(table):
    assert (
        table("DescribeContinuousBackups", TableName="things")["ContinuousBackupsDescription"][
            "ContinuousBackupsStatus"
        ]
        == "DISABLED"
    )
    assert table("DescribeLimits")["AccountMaxReadCapacityUnits"] > 0
    assert table("DescribeEndpoints")["Endpoints"][0]["Address"] == "here"
    with refused("UnknownOperationException", "'ExecuteStatement' is not supported"):
        table("ExecuteStatement", Statement="SELECT 1")


# Time to live.


def ttl(db, *, enabled, attribute="ends"):
    return db(
        "UpdateTimeToLive", TableName="things", TimeToLiveSpecification={"Enabled": enabled, "AttributeName": attribute}
    )


def test_enabling_or_disabling_ttl_twice_is_rejected(table):
    assert table("DescribeTimeToLive", TableName="things") == {
        "TimeToLiveDescription": {"TimeToLiveStatus": "DISABLED"}
    }
    assert ttl(table, enabled=True) == {"TimeToLiveSpecification": {"Enabled": True, "AttributeName": "ends"}}
    assert table("DescribeTimeToLive", TableName="things") == {
        "TimeToLiveDescription": {"TimeToLiveStatus": "ENABLED", "AttributeName": "ends"}
    }
    with invalid("TimeToLive is already enabled"):
        ttl(table, enabled=True)
    ttl(table, enabled=False)
    with invalid("TimeToLive is already disabled"):
        ttl(table, enabled=False)


def test_items_expire_when_their_time_has_passed(table):
    now = 1_800_000_000
    table.put(p="before", ends=now - 50)
    ttl(table, enabled=True)
    table.put(p="old", ends={"N": f"{now - 1}.5"})
    table.put(p="young", ends=now + 60)
    table.put(p="text", ends=str(now - 1))
    table.put(p="ancient", ends=now - 6 * 366 * 24 * 3600)
    table.put(p="renewed", ends=now - 10)
    table.put(p="renewed", ends=now + 10)
    clock = [now]
    maintenance = Maintenance(table.space, clock=lambda: clock[0])
    table.run(maintenance.round())
    assert {item["p"]["S"] for item in table("Scan", TableName="things")["Items"]} == {
        "young",
        "text",
        "ancient",
        "renewed",
    }
    clock[0] += 61
    table.run(maintenance.round())
    assert {item["p"]["S"] for item in table("Scan", TableName="things")["Items"]} == {"text", "ancient"}


def test_only_the_leader_runs_maintenance(table, monkeypatch):
    maintenance = Maintenance(table.space)
    table("DeleteTable", TableName="things")
    with monkeypatch.context() as elsewhere:
        elsewhere.setattr(type(table.space), "leads", False)
        assert not table.run(maintenance.round())
    assert table.run(maintenance.round())


def test_a_large_table_is_counted_in_the_background(table):
    for number in range(2100):
        table.put(p=str(number))
    assert table("DescribeTable", TableName="things")["Table"]["ItemCount"] == 1001  # a lower bound
    maintenance = Maintenance(table.space)
    while table.run(maintenance.round()):
        pass
    description = table("DescribeTable", TableName="things")["Table"]
    assert description["ItemCount"] == 2100
    assert description["TableSizeBytes"] == sum(1 + len(str(number)) for number in range(2100))


@pytest.mark.parametrize("indexes", [[{"IndexName": "similar", "SearchSchema": [{"AttributeName": "topic"}]}], "text"])
def test_create_table_refuses_vector_indexes(table, indexes):
    request = {"TableName": "articles", "KeySchema": KEY, **ON_DEMAND}
    with invalid("VectorIndexes is not supported by tenure: leave it out"):
        table("CreateTable", VectorIndexes=indexes, AttributeDefinitions=defined(p="S", topic="S"), **request)
    assert table("CreateTable", VectorIndexes=[], AttributeDefinitions=defined(p="S"), **request)["TableDescription"]


@pytest.mark.parametrize("other_change", [{}, {"DeletionProtectionEnabled": True}])
def test_update_table_refuses_vector_index_updates_and_changes_nothing(table, other_change):
    updates = [{"Create": {"IndexName": "similar"}}]
    with invalid("VectorIndexUpdates is not supported by tenure: leave it out"):
        table("UpdateTable", TableName="things", VectorIndexUpdates=updates, **other_change)
    assert not table("DescribeTable", TableName="things")["Table"].get("DeletionProtectionEnabled")
