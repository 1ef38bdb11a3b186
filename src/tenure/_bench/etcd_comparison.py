"""Compares reads, writes, transactions and watches with a three-member etcd cluster.

Both use the same disk, answer linearizably and have each write on the disks of a quorum. Clients written in C load
them: etcd by `wrk` over the JSON gateway of its v3 API, ours by `redis-benchmark`. The watcher is a service in Python:
ours has a member inside, etcd's is asked over HTTP.
"""

from __future__ import annotations

import base64
import http.client
import json
import time
from array import array
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from tenure._bench import etcd, redis
from tenure._bench.live import KEY_SPACE, LiveCluster
from tenure._bench.results import Finding, found_in_turns
from tenure._bench.suite import PAYLOAD_BYTES, Report
from tenure._bench.timing import in_turns, summarize
from tenure._remote.connection import Connection

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

__all__ = ["run"]

ROUNDS = 7
TURNS_LIMIT_S = 14.0  # of a kind of request
SECONDS = 1.0
WATCHED = 300
ANSWER_S = 10.0
KEY = "bench:watched"

# Keys of one length have one length in base 64 as well.
ENCODE = """
local letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
function encode(text)
  local out = {}
  for i = 1, #text, 3 do
    local a, b, c = text:byte(i, i + 2)
    local n = a * 65536 + (b or 0) * 256 + (c or 0)
    for k = 3, 0, -1 do
      local at = math.floor(n / 64 ^ k) %% 64 + 1
      out[#out + 1] = (k == 0 and not c or k == 1 and not b) and "=" or letters:sub(at, at)
    end
  end
  return table.concat(out)
end
local value = encode(string.rep("v", %d))
function key() return encode(string.format("key:%%012d", math.random(0, %d))) end
function post(path, body) return wrk.format("POST", "/v3/" .. path, {["Content-Type"] = "application/json"}, body) end
"""
RANGE = """request = function() return post("kv/range", '{"key":"' .. key() .. '"}') end"""
PUT = """request = function() return post("kv/put", '{"key":"' .. key() .. '","value":"' .. value .. '"}') end"""
# A compare-and-set, which counts as a transaction whether or not it succeeds.
TXN = """
request = function()
  local one = key()
  return post("kv/txn", '{"compare":[{"key":"' .. one .. '","target":"VERSION","result":"GREATER","version":"0"}],'
    .. '"success":[{"requestPut":{"key":"' .. one .. '","value":"' .. value .. '"}}],'
    .. '"failure":[{"requestPut":{"key":"' .. one .. '","value":"' .. value .. '"}}]}')
end
"""
SCRIPT = b"""
if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('SET', KEYS[1], ARGV[1])
"""


def compare(port: int, peer_port: int, directory: Path) -> Iterator[Finding]:
    """Rates, in turn."""
    client = Connection(("127.0.0.1", port), None, None, ANSWER_S)
    digest: bytes = client.ask([b"SCRIPT", b"LOAD", SCRIPT], ANSWER_S)
    client.close()
    transaction = ["evalsha", digest.decode(), "1", "key:__rand_int__", "v" * PAYLOAD_BYTES]
    for name, words, script, requests, clients in (
        ("durable writes", "set", PUT, 25_000, etcd.CLIENTS),
        ("transactions", transaction, TXN, 25_000, etcd.CLIENTS),
        ("linearizable reads", "get", RANGE, 100_000, etcd.CLIENTS),
        ("linearizable reads", "get", RANGE, 20_000, 1),
    ):
        path = directory / "load.lua"
        path.write_text(ENCODE % (PAYLOAD_BYTES, KEY_SPACE - 1) + script)
        turns = list(
            in_turns(
                ROUNDS,
                TURNS_LIMIT_S,
                partial(redis.ask, port, words, requests, 1, clients),
                partial(etcd.ask, peer_port, SECONDS, path, clients),
            )
        )
        yield found_in_turns(
            f"{name}, {clients} client{'s' if clients > 1 else ''}",
            "requests/s",
            [(ours.rate, theirs.rate) for ours, theirs in turns],
            "etcd, three members",
            note=f"p99 {median(ours.p99_ms for ours, _ in turns):.3g} ms, "
            f"etcd {median(theirs.p99_ms for _, theirs in turns):.3g} ms",
        )


def etcd_watched_ns(port: int) -> array[int]:
    """From the beginning of a write until its watcher, on another connection, has it."""
    key = base64.b64encode(KEY.encode()).decode()
    watcher, writer = (http.client.HTTPConnection("127.0.0.1", port, timeout=ANSWER_S) for _ in range(2))
    found = array("q")
    try:
        watcher.request("POST", "/v3/watch", json.dumps({"create_request": {"key": key}}))
        changes = watcher.getresponse()
        changes.readline()  # it watches
        for _ in range(WATCHED):
            began = time.perf_counter_ns()
            writer.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": "dg=="}))
            writer.getresponse().read()
            changes.readline()
            found.append(time.perf_counter_ns() - began)
    finally:
        watcher.close()
        writer.close()
    return found


def run(directory: Path | None, tell: Callable[[str, float], None]) -> Report:
    """Everything, in a minute; `tell` hears what is measured and how far that is.

    Raises:
        RuntimeError: there is no etcd to compare with, or it did not start.
    """
    began = time.monotonic()
    if gone := etcd.missing():
        raise RuntimeError(gone)
    report = Report()
    with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as place:
        tell("starting three members of each", 0.0)
        live = LiveCluster(Path(place), PAYLOAD_BYTES)
        try:
            port: int = live.on_leader("redis_port")
            with etcd.three_members(Path(place)) as peer:
                tell("writes, transactions, reads", 0.1)
                report.findings.extend(compare(port, peer.port, Path(place)))
                tell("watchers", 0.9)
                ours = summarize(live.on_leader("services", WATCHED)["told"])
                theirs = summarize(etcd_watched_ns(peer.port))
                report.findings.append(
                    Finding(
                        "a write until its watcher has it",
                        ours.p50 / 1e3,
                        "us",
                        reference=theirs.p50 / 1e3,
                        reference_name="etcd, three members",
                        samples=ours,
                        reference_samples=theirs,
                    )
                )
        finally:
            live.close()
    report.seconds = time.monotonic() - began
    return report
