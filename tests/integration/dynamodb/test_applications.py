"""Unmodified third-party programs that use DynamoDB."""

import json
import shutil
import subprocess
import warnings
from datetime import timedelta

import celery
import pytest
from celery.contrib.testing.worker import start_worker
from flask import Flask, session
from flask_session import Session
from python_dynamodb_lock.python_dynamodb_lock import DynamoDBLockClient, DynamoDBLockError
from tests.harness.processes import plain
from tests.harness.waiting import HANG_S

from .small_s3 import small_s3

ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "AKID",
    "AWS_SECRET_ACCESS_KEY": "secret",
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
}


def program(name):
    path = shutil.which(name)
    if path is None:
        pytest.skip(f"{name} is not installed")
    return path


@pytest.mark.long
def test_aws_cli_can_create_write_and_scan_a_table(server):
    aws = program("aws")

    def run(operation, *arguments, refused=False):
        done = subprocess.run(
            [aws, "--endpoint-url", server.url, "--output", "json", "dynamodb", operation, *arguments],
            env={**plain(), **ENVIRONMENT},
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )
        assert (done.returncode != 0) is refused, done.stderr
        return done.stderr if refused else json.loads(done.stdout or "null")

    run(
        "create-table",
        *("--table-name", "things", "--billing-mode", "PAY_PER_REQUEST"),
        *("--key-schema", "AttributeName=p,KeyType=HASH", "--attribute-definitions", "AttributeName=p,AttributeType=S"),
    )
    run("wait", "table-exists", "--table-name", "things")
    run("put-item", "--table-name", "things", "--item", '{"p": {"S": "é"}, "n": {"N": "1.50"}}')
    assert run("scan", "--table-name", "things")["Items"] == [{"p": {"S": "é"}, "n": {"N": "1.5"}}]
    assert "(ResourceNotFoundException)" in run("describe-table", "--table-name", "others", refused=True)


def test_terraform_state_locking_works(resource, server, tmp_path):
    """Terraform takes the lock, updates its state digest, and respects another client's lock."""
    terraform = program("terraform")
    table = resource.create_table(
        TableName="terraform",
        KeySchema=[{"AttributeName": "LockID", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "LockID", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    with small_s3() as (s3, objects):
        (tmp_path / "main.tf").write_text(f"""
            terraform {{
              backend "s3" {{
                bucket = "states"
                key = "shop"
                region = "us-east-1"
                dynamodb_table = "terraform"
                endpoints = {{ s3 = "{s3}", dynamodb = "{server.url}" }}
                use_path_style = true
                skip_credentials_validation = true
                skip_requesting_account_id = true
                skip_s3_checksum = true
              }}
            }}
            resource "terraform_data" "thing" {{ input = "first" }}
        """)

        def run(*arguments):
            return subprocess.run(
                [terraform, *arguments, "-no-color", "-input=false"],
                cwd=tmp_path,
                env={**plain(), **ENVIRONMENT, "CHECKPOINT_DISABLE": "1"},
                capture_output=True,
                text=True,
                timeout=HANG_S,
                check=False,
            )

        for command in (["init"], ["apply", "-auto-approve"]):
            done = run(*command)
            assert done.returncode == 0, done.stderr
        (digest,) = table.scan()["Items"]
        assert digest["LockID"] == "states/shop-md5"
        assert "/states/shop" in objects
        table.put_item(Item={"LockID": "states/shop", "Info": '{"ID": "somebody"}'})
        kept_out = run("apply", "-auto-approve")
        assert kept_out.returncode == 1
        assert "Error acquiring the state lock" in kept_out.stderr
        assert "somebody" in kept_out.stderr


@celery.signals.setup_logging.connect
def keep_logging(**_):
    """Stop the in-process Celery worker from reconfiguring logging."""


def test_celery_result_backend_works(server, resource):
    application = celery.Celery(
        broker="memory://", backend=f"dynamodb://AKID:secret@{server.host}:{server.port}/results?ttl_seconds=3600"
    )

    @application.task
    def double(number):
        return 2 * number

    @application.task
    def total(numbers):
        return sum(numbers)

    with start_worker(application, perform_ping_check=False, shutdown_timeout=HANG_S):
        # A chord counts its finished tasks in a DynamoDB item.
        assert celery.chord([double.s(number) for number in range(5)])(total.s()).get(timeout=HANG_S) == 20
    assert resource.Table("results").scan()["Count"] >= 6
    expiry = resource.meta.client.describe_time_to_live(TableName="results")["TimeToLiveDescription"]
    assert expiry == {"TimeToLiveStatus": "ENABLED", "AttributeName": "ttl"}


def test_flask_session_stores_and_clears_sessions(resource):
    def application():
        app = Flask("shop")
        app.config.update(SESSION_TYPE="dynamodb", SESSION_DYNAMODB=resource, SESSION_DYNAMODB_TABLE="sessions")
        Session(app)

        @app.get("/")
        def visits():
            session["visits"] = session.get("visits", 0) + 1
            return str(session["visits"])

        @app.get("/leave")
        def leave():
            session.clear()
            return "bye"

        return app

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # Flask-Session calls utcnow
        client = application().test_client()
        assert [client.get("/").text for _ in range(3)] == ["1", "2", "3"]
        again = application().test_client()  # reuses the existing table
        again.set_cookie("session", client.get_cookie("session").value)
        assert again.get("/").text == "4"
        client.get("/leave")
        assert resource.Table("sessions").scan()["Items"] == []


def test_dynamodb_lock_client_provides_mutual_exclusion(resource):
    DynamoDBLockClient.create_dynamodb_table(resource.meta.client)
    seconds = {"heartbeat_period": timedelta(seconds=1), "safe_period": timedelta(seconds=HANG_S)}
    one, other = (
        DynamoDBLockClient(resource, lease_duration=timedelta(seconds=2 * HANG_S), **seconds) for _ in range(2)
    )
    lock = one.acquire_lock("stock")
    with pytest.raises(DynamoDBLockError, match="ACQUIRE_TIMEOUT"):
        other.acquire_lock("stock", retry_period=timedelta(milliseconds=50), retry_timeout=timedelta(milliseconds=200))
    lock.release()
    other.acquire_lock("stock").release()
    one.close()
    other.close()
