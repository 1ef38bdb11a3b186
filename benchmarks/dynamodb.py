"""Compares a three-member cluster's DynamoDB API with the in-memory emulators dynalite and moto.

    python benchmarks/dynamodb.py [--seconds 3] [--rounds 3] [--items 10000] [--json FILE]

`wrk` sends the same requests to each server over 50 connections. The first run installs the emulators in `build/peers`
with `npm` and `pip`. An emulator is skipped if installation fails, or with `--quick`. tenure syncs every write to a
majority of disks before it replies.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple
lazy from collections.abc import Iterator

import options

from tenure.engine._network.ports import free_ports

ROOT = Path(__file__).resolve().parents[1]
PEERS = ROOT / "build" / "peers"
CONNECTIONS = 50
START_S = 90.0
PARTITION = 100_000  # items in the single-partition benchmark

# Lua script for wrk.
SCRIPT = """
local headers = {
  ["Content-Type"] = "application/x-amz-json-1.0", ["X-Amz-Target"] = "DynamoDB_20120810.%(operation)s",
  ["Authorization"] = "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/dynamodb/aws4_request, "
    .. "SignedHeaders=host;x-amz-date;x-amz-target, Signature=00", ["X-Amz-Date"] = "20260101T000000Z"
}
local body = [[%(body)s]]
local sent = 0
request = function()
  sent = sent + 1  -- every item that is put differs from the one before it
  local one = string.gsub(body, "KEY", tostring(math.random(0, %(keys)d - 1)))
  return wrk.format("POST", "/", headers, (string.gsub(one, "SENT", tostring(sent))))
end
"""
KEY = '{"p":{"S":"kKEY"}}'
TABLE = {
    "TableName": "things",
    "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}],
    "AttributeDefinitions": [{"AttributeName": "p", "AttributeType": "S"}],
    "BillingMode": "PAY_PER_REQUEST",
}
LOADS = {
    "GetItem": {"TableName": "things", "Key": "KEY_", "ConsistentRead": True},
    "GetItem, eventually": {"TableName": "things", "Key": "KEY_"},
    "PutItem": {"TableName": "things", "Item": "ITEM_"},
    "UpdateItem": {
        "TableName": "things",
        "Key": "KEY_",
        "UpdateExpression": "SET n = n + :one",
        "ExpressionAttributeValues": {":one": {"N": "1"}},
    },
    "Query": {
        "TableName": "things",
        "KeyConditionExpression": "p = :p",
        "ExpressionAttributeValues": {":p": {"S": "kKEY"}},
    },
}
LOADS["GetItem, one client"] = LOADS["GetItem"]


class Peer(NamedTuple):
    """A DynamoDB-compatible server."""

    name: str
    port: int


class Figure(NamedTuple):
    """The results of one wrk run."""

    rate: float
    p50_ms: float
    p99_ms: float


def item(number: int | str, count: str = "1") -> dict[str, Any]:
    return {"p": {"S": f"k{number}"}, "data": {"S": "x" * 100}, "n": {"N": count}}


def call(port: int, operation: str, **members: Any) -> Any:
    """Send one request without an SDK."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}/",
        json.dumps(members).encode(),
        {
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": f"DynamoDB_20120810.{operation}",
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/dynamodb/aws4_request, "
            "SignedHeaders=host;x-amz-date;x-amz-target, Signature=00",
        },
    )
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


@contextlib.contextmanager
def running(command: list[str], port: int, **environment: str) -> Iterator[None]:
    """Run a server, and wait until it answers."""
    process = subprocess.Popen(
        command, env=os.environ | environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        until = time.monotonic() + START_S
        while True:
            try:
                call(port, "ListTables")
            except OSError:
                if time.monotonic() > until or process.poll() is not None:
                    raise
                time.sleep(0.05)
            else:
                break
        yield
    finally:
        process.kill()  # no data needs to be saved
        process.wait()


@contextlib.contextmanager
def dynalite() -> Iterator[Peer | None]:
    """Run dynalite. Yields None if it cannot be installed."""
    program = PEERS / "node_modules" / ".bin" / "dynalite"
    if not program.exists() and shutil.which("npm"):
        subprocess.run(["npm", "install", "--silent", "--prefix", str(PEERS), "dynalite"], check=False)
    if not program.exists():
        yield None
        return
    (port,) = free_ports(1)
    with running([str(program), "--host", "127.0.0.1", "--port", str(port), "--createTableMs", "0"], port):
        yield Peer("dynalite", port)


@contextlib.contextmanager
def moto() -> Iterator[Peer | None]:
    """Run moto. Yields None if it cannot be installed."""
    program = PEERS / "moto" / "bin" / "moto_server"
    if not program.exists():
        subprocess.run([sys.executable, "-m", "venv", str(PEERS / "moto")], check=False)
        subprocess.run([str(program.with_name("pip")), "install", "--quiet", "moto[server,dynamodb]"], check=False)
    if not program.exists():
        yield None
        return
    (port,) = free_ports(1)
    with running([str(program), "--port", str(port)], port):
        yield Peer("moto", port)


@contextlib.contextmanager
def members(directory: Path, *flags: str) -> Iterator[Peer]:
    """Run three local members and yield the leader."""
    ids = (1, 2, 3)
    free = free_ports(9)
    peers, admins, ports = (dict(zip(ids, free[at : at + 3], strict=True)) for at in (0, 3, 6))
    with contextlib.ExitStack() as stack:
        for id in ids:
            process = subprocess.Popen(
                [
                    *(sys.executable, "-m", "tenure.cli", "serve", "--id", str(id), "--cluster", "bench"),
                    *("--directory", str(directory / str(id)), "--dynamodb", f"127.0.0.1:{ports[id]}", *flags),
                    *(
                        part
                        for one in ids
                        for part in ("--member", f"{one}=127.0.0.1:{peers[one]},admin=127.0.0.1:{admins[one]}")
                    ),
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            stack.callback(process.wait)
            stack.callback(process.kill)
        yield Peer("tenure", ports[leader(admins)])


def leader(admins: dict[int, int]) -> int:
    """Wait for a leader and return its id."""
    until = time.monotonic() + START_S
    while time.monotonic() < until:
        for id, port in admins.items():
            with (
                contextlib.suppress(OSError),
                urllib.request.urlopen(f"http://127.0.0.1:{port}/status", timeout=5) as answer,
            ):
                if json.load(answer)["state"] == "leader":
                    return id
        time.sleep(0.05)
    raise RuntimeError("no member leads")


def fill(port: int, items: int) -> None:
    """Create the table that the requests use."""
    call(port, "CreateTable", **TABLE)
    for first in range(0, items, 25):
        batch = [{"PutRequest": {"Item": item(number)}} for number in range(first, min(first + 25, items))]
        call(port, "BatchWriteItem", RequestItems={"things": batch})


def ask(port: int, name: str, items: int, seconds: int, directory: Path) -> Figure:
    """Run one round of the named workload."""
    body = json.dumps(LOADS[name], separators=(",", ":"))
    body = body.replace('"KEY_"', KEY).replace('"ITEM_"', json.dumps(item("KEY", "SENT")))
    connections = 1 if name.endswith("one client") else CONNECTIONS
    script = directory / "load.lua"
    script.write_text(SCRIPT % {"operation": name.partition(",")[0], "body": body, "keys": items})
    return run_wrk(port, script, connections, seconds)


def run_wrk(port: int, script: Path, connections: int, seconds: int) -> Figure:
    """Run wrk with a Lua script. Raises if any request fails."""
    done = subprocess.run(
        [
            *(
                "wrk",
                "-t1",
                f"-c{connections}",
                f"-d{seconds}s",
                "--timeout",
                "60s",
                "--latency",
                "-s",
                str(script),
            ),
            f"http://127.0.0.1:{port}",
        ],
        capture_output=True,
        text=True,
        timeout=seconds + 60,
        check=False,
    )
    rate = re.search(r"Requests/sec:\s+([\d.]+)", done.stdout)
    if done.returncode or rate is None or "Non-2xx" in done.stdout or "Socket errors" in done.stdout:
        raise RuntimeError(f"wrk: {done.stderr.strip()}{done.stdout.strip()}")

    def percentile(part: int) -> float:
        found = re.search(rf"{part}%\s+([\d.]+)(us|ms|s)", done.stdout)
        assert found is not None
        return float(found[1]) * {"us": 1e-3, "ms": 1.0, "s": 1e3}[found[2]]

    return Figure(float(rate[1]), percentile(50), percentile(99))


def slope(port: int) -> list[float]:
    """Fill one partition, and return the median BatchWriteItem latency in ms for each 10,000 items."""
    call(
        port,
        "CreateTable",
        TableName="one-partition",
        KeySchema=[{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "s", "KeyType": "RANGE"}],
        AttributeDefinitions=[
            {"AttributeName": "p", "AttributeType": "S"},
            {"AttributeName": "s", "AttributeType": "N"},
        ],
        BillingMode="PAY_PER_REQUEST",
    )
    found = []
    for tenth in range(10):
        took = []
        for first in range(tenth * PARTITION // 10, (tenth + 1) * PARTITION // 10, 25):
            batch = [
                {"PutRequest": {"Item": {"p": {"S": "one"}, "s": {"N": str(number * 7919 % PARTITION)}}}}
                for number in range(first, first + 25)
            ]
            began = time.perf_counter()
            call(port, "BatchWriteItem", RequestItems={"one-partition": batch})
            took.append(time.perf_counter() - began)
        found.append(1000 * median(took))
    return found


def main() -> None:
    arguments = options.parser(__doc__)
    arguments.add_argument("--seconds", type=int, default=3, help="of each round")
    arguments.add_argument("--rounds", type=int, default=3)
    arguments.add_argument("--items", type=int, default=10_000)
    arguments.add_argument("--json", type=Path, help="where the figures go besides")
    arguments.add_argument("--partition", action="store_true", help="also fill one partition with 100 000 items")
    asked = options.parse(arguments, seconds=1, rounds=1, items=100)
    if shutil.which("wrk") is None:
        sys.exit("wrk is needed")
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-bench-")))
        servers = [members(directory)] if asked.quick else [members(directory), dynalite(), moto()]
        peers = [peer for started in servers if (peer := stack.enter_context(started)) is not None]
        for peer in peers:
            fill(peer.port, asked.items)
        figures: dict[str, dict[str, list[Figure]]] = {name: {peer.name: [] for peer in peers} for name in LOADS}
        for _ in range(asked.rounds):
            for name in LOADS:
                for peer in peers:
                    figures[name][peer.name].append(ask(peer.port, name, asked.items, asked.seconds, directory))
        slopes = slope(peers[0].port) if asked.partition else []
    print(f"{CONNECTIONS} connections, {asked.items} items, medians of {asked.rounds} rounds of {asked.seconds} s")
    print(f"{'':20}" + "".join(f"{peer.name:>14}{'p50 ms':>9}{'p99 ms':>9}" for peer in peers))
    for name, by_peer in figures.items():
        row = ""
        for rounds in by_peer.values():
            rate, p50, p99 = (median(figure[at] for figure in rounds) for at in range(3))
            row += f"{rate:>12,.0f}/s{p50:>9.2f}{p99:>9.2f}"
        print(f"{name:20}{row}")
    if slopes:
        print("25 items into one partition, ms, by tenths of", PARTITION, ":", " ".join(f"{one:.2f}" for one in slopes))
    if asked.json is not None:
        asked.json.write_text(json.dumps({"figures": figures, "partition_ms": slopes}, indent=1))


if __name__ == "__main__":
    main()
