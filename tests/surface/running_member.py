"""Describes a running member's external API: admin routes, metrics, and the Redis INFO and COMMAND replies.

Runs `tenure serve` with all endpoints, a Redis I/O thread, generated load and an unreachable peer, because some fields
appear only then.
"""

import json
import re
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import redis
from tests.harness.ports import free_port
from tests.harness.waiting import HANG_S, wait_until

TOKEN = "a-token-for-the-surface"
ABSENT = 2
SAMPLE = re.compile(r"tenure_(\w+?)(?:\{(.*)\})? \S+")


@contextmanager
def running_member(*, dynamodb: bool) -> Iterator[dict[str, Any]]:
    """Start a member and yield the addresses from its first line of output."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "token").touch(0o600)
        Path(folder, "token").write_text(TOKEN)
        arguments = ["--cluster", "surface", "--id", "1", "--directory", f"{folder}/member"]
        arguments += ["--member", f"1=127.0.0.1:{free_port()}", "--member", f"{ABSENT}=127.0.0.1:{free_port()},learner"]
        arguments += ["--redis", f"127.0.0.1:{free_port()}", "--admin", f"127.0.0.1:{free_port()}", "--io-threads", "1"]
        arguments += ["--admin-token-file", f"{folder}/token", "--set", "election_timeout_s=0.2"]
        arguments += ["--set", f"stall_limit_s={HANG_S}"]
        arguments += ["--exercise", "100", "--until-input-ends", "--log-level", "error"]
        arguments += ["--dynamodb", f"127.0.0.1:{free_port()}"] if dynamodb else []
        member = subprocess.Popen(
            [sys.executable, "-m", "tenure.cli", "serve", *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        try:
            assert member.stdout is not None
            yield json.loads(member.stdout.readline())
        finally:
            member.communicate(timeout=HANG_S)


def asked(address: str, path: str, request: dict[str, Any] | None = None) -> str:
    """Return the admin endpoint's response, even on error. Uses POST if `request` is given."""
    body = None if request is None else json.dumps(request).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {TOKEN}"}
    try:
        with urllib.request.urlopen(
            urllib.request.Request(f"http://{address}{path}", body, headers), timeout=HANG_S
        ) as answer:
            return str(answer.read().decode())
    except urllib.error.HTTPError as error:
        with error:
            return f'{{"status": {error.code}, "error": {error.read().decode()}}}'


def wait_until_measured(address: str) -> None:
    """Wait until all status fields exist: the member is leader, has a peer error and has measured latencies."""

    def is_measured() -> bool:
        status = json.loads(asked(address, "/status"))
        missed = all(one["trouble"] for one in status.get("peers", ()))
        return status["state"] == "leader" and missed and len(status.get("latencies", {})) > 2

    wait_until(is_measured, "the member leads")


def fields(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the path and type of each JSON field. List items share one path, as do numeric keys."""
    if isinstance(value, dict):
        for name, one in value.items():
            yield from fields(one, f"{path}.{'*' if name.isdecimal() else name}")
    elif isinstance(value, list):
        yield path, "list"
        for one in value:
            yield from fields(one, f"{path}[]")
    else:
        yield path, "null" if value is None else "number" if type(value) in (int, float) else type(value).__name__


def described_fields(answers: dict[str, str]) -> dict[str, str]:
    """Return field types, with keys such as `GET /status .term`."""
    found: dict[str, str] = {}
    for name, answer in answers.items():
        for path, kind in fields(json.loads(answer)):
            if found.get(f"{name} {path}", "null") == "null":
                found[f"{name} {path}"] = kind
    return dict(sorted(found.items()))


def answers(admin: str) -> dict[str, str]:
    """Return each route's response. A request field that is no longer accepted shows up as an error."""
    newcomer = {"id": ABSENT + 1, "address": f"127.0.0.1:{free_port()}", "admin": f"127.0.0.1:{free_port()}"}
    posted = {
        "/v1/members": {"change": "add-learner", **newcomer, "timeout_s": 5},
        "/v1/transfer-leader": {"target": 1, "timeout_s": 5},
        "/v1/snapshot": {"timeout_s": 5},
    }
    found = {f"POST {path} {' '.join(sorted(body))}": asked(admin, path, body) for path, body in posted.items()}
    changes = {"changes": [{"change": "remove", "id": ABSENT + 1}], "timeout_s": 5}
    found["POST /v1/members changes timeout_s"] = asked(admin, "/v1/members", changes)
    for path in ("/status", "/health", "/v1/members", "/v1/cluster"):
        found[f"GET {path}"] = asked(admin, path)
    return found


def metrics(page: str) -> dict[str, str]:
    """Each metric with its type and the names of its labels."""
    kinds = dict(re.findall(r"^# TYPE tenure_(\w+) (\w+)$", page, re.MULTILINE))
    labels: dict[str, set[str]] = {name: set() for name in kinds}
    for name, inside in SAMPLE.findall(page):
        family = name if name in kinds else name.rpartition("_")[0]  # a histogram has _bucket, _sum and _count
        labels[family] |= set(re.findall(r"(\w+)=", inside))
    return {name: " ".join([kinds[name], *sorted(labels[name])]) for name in sorted(kinds)}


def info(client: redis.Redis) -> dict[str, str]:
    """Each field of INFO, prefixed with its section."""
    text, section, found = client.execute_command("INFO", "all"), "", {}
    for line in text.decode().splitlines() if isinstance(text, bytes) else text.splitlines():
        if line.startswith("# "):
            section = line[2:]
        elif ":" in line:
            found[f"{section}.{line.partition(':')[0]}"] = "told"
    return dict(sorted(found.items()))


def commands(listed: Iterable[Any]) -> dict[str, int]:
    """Return the arity of each command (`GET`) and subcommand (`CLIENT LIST`)."""
    found: dict[str, int] = {}
    for name, arity, *rest in listed:
        found[name.decode().upper().replace("|", " ")] = arity
        if len(rest) > 7:
            found |= commands(rest[7])
    return dict(sorted(found.items()))


def seen_from_outside(*, dynamodb: bool) -> dict[str, Any]:
    """Describe a running member of the build that this process would import."""
    with running_member(dynamodb=dynamodb) as member:
        wait_until_measured(member["admin"])
        host, _, port = member["redis"].rpartition(":")
        with redis.Redis(host, int(port)) as client:
            client.set("key", "value")
            client.set_response_callback("INFO", lambda text, **_: text)
            client.set_response_callback("COMMAND", lambda listed, **_: listed)
            told = {"info": info(client), "redis_commands": commands(client.execute_command("COMMAND"))}
        return {
            "json": described_fields({"first line of serve": json.dumps(member), **answers(member["admin"])}),
            "metrics": metrics(asked(member["admin"], "/metrics")),
            **told,
        }
