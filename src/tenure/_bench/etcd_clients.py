"""Generates load on etcd's leader through each of its interfaces, using C clients.

    gRPC            `h2load`    the protocol that etcd's own clients use
    JSON gateway    `wrk`       the same API, with the overhead of translating from JSON
    v2 keys API     `wrk`       only used for writes; backed by an in-memory store, and removed in etcd 3.6

`h2load` repeats a single message, so all gRPC requests use the same key, as etcd's own benchmark does by default.
Requests to the other interfaces use random keys.
"""

import re
import subprocess
from dataclasses import dataclass
from functools import partial
from typing import Literal
lazy from pathlib import Path

from tenure._bench.etcd_cluster import sum_metrics
from tenure._bench.live import KEY_SPACE
from tenure._bench.redis import LOAD_TIMEOUT_S, Answers, measure_cost
from tenure._bench.timing import percentile
from tenure._wire.varints import encode_varint
lazy from tenure._bench.etcd_cluster import Members
lazy from tenure._bench.redis import LoadCost

Method = Literal["Put", "Txn", "Range"]

GRPC_KEY = b"key:000000000000"

WRK_REPORT = re.compile(r"99%\s+([\d.]+)(us|ms|s)\s+(\d+) requests in.*Requests/sec:\s+([\d.]+)", re.DOTALL)
H2LOAD_REPORT = re.compile(r"finished in \S+ ([\d.]+) req/s.* (\d+) succeeded, 0 failed, 0 errored", re.DOTALL)

KEYS_API_PUT = """
local value = "value=" .. string.rep("v", %d)
local headers = {["Content-Type"] = "application/x-www-form-urlencoded"}
request = function()
  return wrk.format("PUT", "/v2/keys/key:" .. math.random(0, %d), headers, value)
end
"""
GATEWAY_PRELUDE = """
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
GATEWAY_REQUESTS: dict[Method, str] = {
    "Range": """request = function() return post("kv/range", '{"key":"' .. key() .. '"}') end""",
    "Put": """request = function() return post("kv/put", '{"key":"' .. key() .. '","value":"' .. value .. '"}') end""",
    "Txn": """
request = function()
  local one = key()
  return post("kv/txn", '{"compare":[{"key":"' .. one .. '","target":"VERSION","result":"GREATER","version":"0"}],'
    .. '"success":[{"requestPut":{"key":"' .. one .. '","value":"' .. value .. '"}}],'
    .. '"failure":[{"requestPut":{"key":"' .. one .. '","value":"' .. value .. '"}}]}')
end
""",
}


def encode_protobuf_field(number: int, content: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return encode_varint(number << 3 | 2) + encode_varint(len(content)) + content


def encode_grpc_body(method: Method, value: bytes) -> bytes:
    """Encode a request to `etcdserverpb.KV`. The transaction writes whether or not its comparison succeeds."""
    put = encode_protobuf_field(1, GRPC_KEY) + encode_protobuf_field(2, value)
    exists = b"\x08\x01" + encode_protobuf_field(3, GRPC_KEY) + b"\x20\x00"  # result: GREATER, key, version: 0
    message = {
        "Put": put,
        "Range": encode_protobuf_field(1, GRPC_KEY),
        "Txn": encode_protobuf_field(1, exists)
        + encode_protobuf_field(2, encode_protobuf_field(2, put))
        + encode_protobuf_field(3, encode_protobuf_field(2, put)),
    }[method]
    return b"\x00" + len(message).to_bytes(4, "big") + message  # not compressed


@dataclass(frozen=True, slots=True)
class Clients:
    """Load generators for one cluster. They keep their files in `directory`. Each `wrk` run lasts a second."""

    members: Members
    directory: Path
    payload_bytes: int

    def grpc(self, method: Method, requests: int, connections: int, pipeline: int = 1) -> LoadCost:
        """Call `method` through gRPC, with `pipeline` calls at a time on each connection."""
        # Even failed gRPC calls return HTTP 200, so get the number of successes from the member's metrics.
        succeeded = partial(
            sum_metrics, self.members.port, f'grpc_server_handled_total{{grpc_code="OK",grpc_method="{method}",'
        )
        before = succeeded()
        measured = measure_cost(
            self.members.processes, partial(self._run_h2load, method, requests, connections, pipeline)
        )
        if (count := succeeded() - before) < measured.answers.count:
            raise RuntimeError(f"only {count:.0f} of {measured.answers.count} {method} calls to etcd succeeded")
        return measured

    def gateway(self, method: Method, connections: int) -> LoadCost:
        """Call `method` through the JSON gateway."""
        script = GATEWAY_PRELUDE % (self.payload_bytes, KEY_SPACE - 1) + GATEWAY_REQUESTS[method]
        return measure_cost(self.members.processes, partial(self._run_wrk, script, connections))

    def measure_keys_api(self, connections: int) -> LoadCost:
        """Write through the v2 keys API."""
        script = KEYS_API_PUT % (self.payload_bytes, KEY_SPACE - 1)
        return measure_cost(self.members.processes, partial(self._run_wrk, script, connections))

    def _run_h2load(self, method: Method, requests: int, connections: int, pipeline: int) -> Answers:
        body, log = self.directory / "request.grpc", self.directory / "requests.tsv"
        body.write_bytes(encode_grpc_body(method, b"v" * self.payload_bytes))
        log.unlink(missing_ok=True)  # h2load would append to an existing log
        line = [
            "h2load", f"-c{connections}", f"-m{pipeline}", f"-n{max(requests, connections)}", "-d", str(body),
            "-H", "content-type: application/grpc", "-H", "te: trailers", f"--log-file={log}",
            f"http://127.0.0.1:{self.members.port}/etcdserverpb.KV/{method}",
        ]  # fmt: skip
        done = subprocess.run(line, capture_output=True, text=True, timeout=LOAD_TIMEOUT_S, check=False)
        report = H2LOAD_REPORT.search(done.stdout)
        if done.returncode or report is None:
            raise RuntimeError(f"h2load failed against etcd: {done.stderr.strip() or done.stdout.strip()}")
        latencies_us = sorted(int(row.split()[2]) for row in log.read_text().splitlines())
        return Answers(float(report[1]), percentile(latencies_us, 0.99) / 1e3, int(report[2]))

    def _run_wrk(self, script: str, connections: int) -> Answers:
        path = self.directory / "load.lua"
        path.write_text(script)
        line = ["wrk", "-t1", f"-c{connections}", "-d1s", "--latency", "-s", str(path)]
        line.append(f"http://127.0.0.1:{self.members.port}")
        done = subprocess.run(line, capture_output=True, text=True, timeout=LOAD_TIMEOUT_S, check=False)
        report = WRK_REPORT.search(done.stdout)
        if done.returncode or report is None or "Non-2xx" in done.stdout or "Socket errors" in done.stdout:
            raise RuntimeError(f"wrk failed against etcd: {done.stderr.strip() or done.stdout.strip()}")
        p99, unit, count, rate = report.groups()
        return Answers(float(rate), float(p99) * {"us": 1e-3, "ms": 1.0, "s": 1e3}[unit], int(count))
