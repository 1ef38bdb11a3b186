"""Reads the stream of a DynamoDB table."""


def arn(db):
    return db("DescribeTable", TableName="things")["Table"]["LatestStreamArn"]


def iterator(db, kind="TRIM_HORIZON", **more):
    (shard,) = db("DescribeStream", StreamArn=arn(db))["StreamDescription"]["Shards"]
    return db("GetShardIterator", StreamArn=arn(db), ShardId=shard["ShardId"], ShardIteratorType=kind, **more)[
        "ShardIterator"
    ]


def records(db, at=None, **more):
    return db("GetRecords", ShardIterator=at or iterator(db), **more)
