"""Compares GetItem throughput with and without signature verification.

    python benchmarks/signed_reads.py

`wrk` sends botocore-signed requests over 50 connections, alternating between the two clusters.
"""

import contextlib
import json
import tempfile
from pathlib import Path

import options
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.session import get_session
from dynamodb import CONNECTIONS, TABLE, item, members, run_wrk

from tenure._bench.timing import median_round

KEY = Credentials("BENCHMARK", "a-secret-that-only-this-benchmark-uses")
REGION = "us-east-1"
ITEMS = 200
TURNS = 7


def prepare(port: int, script: Path) -> None:
    """Fill a table, and generate a `wrk` script with one signed request per item."""
    url = f"http://127.0.0.1:{port}/"
    client = get_session().create_client(
        "dynamodb", REGION, endpoint_url=url, aws_access_key_id=KEY.access_key, aws_secret_access_key=KEY.secret_key
    )
    client.create_table(**TABLE)
    requests = []
    for one in map(item, range(ITEMS)):
        client.put_item(TableName=TABLE["TableName"], Item=one)
        body = json.dumps({"TableName": TABLE["TableName"], "Key": {"p": one["p"]}, "ConsistentRead": True})
        headers = {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": "DynamoDB_20120810.GetItem"}
        request = AWSRequest("POST", url, headers, body)
        SigV4Auth(KEY, "dynamodb", REGION).add_auth(request)
        lines = [f"{name}: {value}" for name, value in request.headers.items()]
        text = ["POST / HTTP/1.1", f"Host: 127.0.0.1:{port}", *lines, f"Content-Length: {len(body)}", "", body]
        requests.append(json.dumps("\r\n".join(text)))
    script.write_text(f"local all = {{{','.join(requests)}}}\nrequest = function() return all[math.random(#all)] end\n")


def main() -> None:
    count = 1 if options.is_quick(__doc__) else TURNS
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-bench-")))
        keys = folder / "keys"
        keys.touch(0o600)
        keys.write_text(f"[default]\naws_access_key_id={KEY.access_key}\naws_secret_access_key={KEY.secret_key}\n")
        loads = []
        for name, flags in (("checked", ["--dynamodb-keys-file", str(keys)]), ("unchecked", [])):
            loads.append((stack.enter_context(members(folder / name, *flags)).port, folder / f"{name}.lua"))
            prepare(*loads[-1])
        turns = [[run_wrk(port, script, CONNECTIONS, 1).rate for port, script in loads] for _ in range(count)]
    checked, unchecked = median_round(turns)
    ratio = checked / unchecked
    print(f"GetItem a second: {checked:,.0f} with the check, {unchecked:,.0f} without; ratio {ratio:.2f}")


if __name__ == "__main__":
    main()
