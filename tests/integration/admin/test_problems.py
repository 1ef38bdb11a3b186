"""Problems reported by processes appear in `tenure status`, /status, /metrics and the admin page."""

import dataclasses
import json
import os
import socket
import urllib.request

from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S, wait_until

import tenure.admin
from tenure._api import problems
from tenure._process.background import background
from tenure._store import locks
from tenure.admin.messages import PROBLEM_MESSAGES
from tenure.cli.app import app

from .endpoints import BEARER, TOKEN, ask

PROCESS = f"process {os.getpid()} on {socket.gethostname()}"


def listed(endpoint, headers=None):
    return ask(endpoint, "/status", headers=headers)[1]["problems"]


def metrics(endpoint):
    with urllib.request.urlopen(f"http://127.0.0.1:{endpoint.port}/metrics", timeout=HANG_S) as response:
        return response.read().decode()


def status_lines(endpoint, token=None):
    done = CliRunner().invoke(app, ["status", f"127.0.0.1:{endpoint.port}"], env={"TENURE_ADMIN_TOKEN": token})
    assert done.exit_code == 0
    return [line for line in done.output.splitlines() if line.startswith((PROCESS, "and "))]


def test_every_problem_kind_has_a_description():
    assert set(PROBLEM_MESSAGES) == set(problems.KINDS)


def test_transient_notice_replaces_persistent_notice_pending_removal(cluster, endpoints):
    backend, endpoint = cluster.followers[0]._backend, endpoints[1]

    def messages():
        return [one["message"] for one in listed(endpoint, BEARER)]

    def end_the_outage():
        problems.notice_publisher().remove(name := (backend, "settings_stale", b"a/"))
        problems.notice_publisher().show(name, "it was out of date", lasting=False)

    problems.report(backend, "settings_stale", b"a/", "it is out of date", lasting=True)
    wait_until(lambda: messages() == ["it is out of date"])
    background().post(end_the_outage)
    wait_until(lambda: messages() == ["it was out of date"])
    problems.resolve(backend, "settings_stale", b"a/")
    wait_until(lambda: not messages())


def test_every_member_reports_an_invalid_setting_until_it_is_fixed(cluster, endpoints):
    store = cluster.followers[0]
    settings = store.settings("private/", dataclasses.make_dataclass("Model", [("size", int, 1)]))
    store.json["private/size"] = "many"
    for endpoint in endpoints.values():
        (one,) = wait_until(lambda endpoint=endpoint: listed(endpoint, BEARER))
        assert (one["kind"], one["subject"], one["pid"]) == ("setting_invalid", "private/size", os.getpid())
        assert "private/size" in one["message"]
    assert 'tenure_problems{kind="setting_invalid"} 1\n' in metrics(endpoint)
    assert 'tenure_problems{kind="lock_lost"} 0\n' in metrics(endpoint)
    assert "tenure_locks_held 0\n" in metrics(endpoint)
    assert status_lines(endpoint, TOKEN) == [f"{PROCESS}: {one['message']}"]
    assert f"{PROCESS}: {one['message']}" in ask(endpoint, "/page/group", headers=BEARER)[1]["problems"]

    (line,) = status_lines(endpoint)
    assert line.startswith(f"{PROCESS}: a setting is invalid")
    for path in ("/status", "/page/group", "/health"):
        for headers in (None, {"Authorization": "Bearer wrong"}):
            assert "private" not in json.dumps(ask(endpoint, path, headers=headers))

    store.json["private/size"] = 2
    wait_until(lambda: not listed(endpoint) and settings.size == 2)


def test_without_a_token_problem_details_are_hidden_from_proxied_requests(cluster):
    admins = free_addresses([1, 2])
    with (
        tenure.admin.serve(cluster.stores[1], admins[1], admins=admins) as first,
        tenure.admin.serve(cluster.stores[2], admins[2], admins=admins) as second,
    ):
        problems.report(cluster.leader._backend, "lock_lost", b"private", "private was lost", lasting=False)
        wait_until(lambda: listed(first) and listed(second))
        assert listed(first)[0]["subject"] == "private"
        for path in ("/status", "/page/group"):
            assert "private" not in json.dumps(ask(first, path, headers={"X-Forwarded-For": "127.0.0.1"}))


def test_long_problem_list_is_truncated_and_escaped(store, without_token):
    for number in range(13):
        problems.report(store._backend, "job_overdue", b"%02d" % number, "[red]:smile:\n\x1b[2J", lasting=False)
    wait_until(lambda: 'tenure_problems{kind="job_overdue"} 13\n' in metrics(without_token))
    assert status_lines(without_token) == [
        *[f"{PROCESS}: [red]:smile:\\n\\x1b[2J"] * 10,
        "and 3 more times: a job is overdue",
    ]


def test_problem_with_rate_limit_counts_goes_when_they_arrive(member, member_page, monkeypatch):
    async def send_only_notices(request, timeout_s):
        if not locks.kind_of(request):
            raise MemoryError
        return await send(request, timeout_s)

    for name in ("TRANSIENT_TTL_S", "RENEW_INTERVAL_S"):
        monkeypatch.setattr(problems, name, 3600)
    send, member._backend.send_async = member._backend.send_async, send_only_notices
    assert member.limit("search", 5, per=3600, exact=False)
    wait_until(lambda: [problem["kind"] for problem in listed(member_page)] == ["limits_uncounted"])
    del member._backend.send_async
    wait_until(lambda: not listed(member_page))
