"""The HTTP routes used by the admin page, and their access control."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
import time
from email.message import Message

import pytest
import redis
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER, environment

import tenure.admin
from tenure.admin.page import Page
from tenure.admin.wire import HttpRefusal

from .endpoints import BEARER, ask

ROUTES = [f"/page/{name}" for name in ("keys", "service", "value", "flag", "setting", "restore", "run", "revoke")]


@pytest.mark.parametrize("path", ROUTES)
def test_stored_data_needs_the_token_even_on_loopback(with_token, path):
    assert ask(with_token, path, {})[0] == 401
    assert ask(with_token, path, {}, {"Authorization": "Bearer another-token-altogether"})[0] == 401


def test_token_is_accepted_with_any_host_header_and_behind_a_proxy(with_token):
    assert ask(with_token, "/page/keys", {}, BEARER | {"Host": "admin.test", "Via": "1.1 proxy"})[0] == 200


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "localhost:9", "Origin": "http://localhost:9"}, 200),  # through an SSH tunnel
        ({"Host": "[::1]:9"}, 200),
        ({"Host": "rebound.test", "Origin": "http://rebound.test"}, 403),
        ({"Host": "127.0.0.1.rebound.test"}, 403),
        ({"Host": "["}, 403),
        ({"Origin": "http://127.0.0.1:9"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"X-Forwarded-For": "192.0.2.1"}, 403),
        ({"Content-Type": "text/plain"}, 415),
    ],
)
def test_without_a_token_only_local_requests_can_read_stored_data(without_token, headers, status):
    assert [ask(without_token, path, {}, headers)[0] for path in ROUTES[:2]] == [status, status]


@pytest.mark.parametrize("headers", [{"X-Forwarded-For": "192.0.2.1"}, {"Via": "1.1 proxy"}, {"Host": "public.test"}])
def test_without_a_token_proxied_admin_operations_are_forbidden(without_token, headers):
    for path in ("/v1/backup", "/v1/snapshot", "/v1/transfer-leader", "/v1/members"):
        status, answer = ask(without_token, path, {}, headers)
        assert (status, "no admin token" in answer["error"]["message"]) == (403, True)
    assert ask(without_token, "/v1/cluster", None, headers)[0] == 403
    assert ask(without_token, "/status", None, headers)[0] == 200
    assert ask(without_token, "/v1/members")[0] == 200


def test_without_a_token_the_listen_hostname_counts_as_local(store):
    """0X7F000001 resolves to a loopback address, as the hostname does on Debian."""
    with tenure.admin.serve(store, "0X7F000001:0") as endpoint:
        assert ask(endpoint, "/v1/members", None, {"Host": "0x7f000001:9"})[0] == 200
        assert ask(endpoint, "/v1/members", None, {"Host": "0x7f000001:9", "Via": "1.1 proxy"})[0] == 403
        assert ask(endpoint, "/v1/members", None, {"Host": "rebound.test"})[0] == 403


def test_with_the_token_proxied_admin_operations_are_allowed(with_token):
    assert ask(with_token, "/v1/members", None, BEARER | {"Host": "admin.test", "Via": "1.1 proxy"})[0] == 200


def test_without_a_token_a_non_loopback_endpoint_serves_no_data():
    headers = Message()
    headers["Host"] = "localhost"
    with pytest.raises(HttpRefusal, match="no admin token"):
        Page(None, None, host="0.0.0.0", has_token=False, https=False).check_source(headers)


def test_public_group_view_exposes_no_stored_data(store, with_token):
    store["secret-key"] = b"secret-value"
    with store.lock("secret-lock"):
        status, group = ask(with_token, "/page/group")
    assert status == 200
    assert "secret-" not in json.dumps(group)


def test_key_listing_summarizes_values_of_every_type(store, without_token):
    with redis.Redis.from_url(f"redis://{store.engine.redis_address}/3") as client:
        client.set("a", b"\xff\n" + "é\u202e".encode(), ex=1000)
        client.set("b" * 5000, b"x" * 100_000)
        client.hset("c", "field", "value")
        client.rpush("d", *range(1000))
        client.sadd("e", "member")
        client.zadd("f", {"second": 2, "first": 1})
        client.xadd("g", {"a": "b"})
    answer = ask(without_token, "/page/keys", {"database": 3})[1]
    assert [(key["name"], key["type"], key["size"], key["value"]) for key in answer["keys"]] == [
        ("a", "string", 7, r"\xff\né\u202e"),
        ("b" * 1024 + "…", "string", 100_000, "x" * 300 + "…"),
        ("c", "hash", 1, "field: value"),
        ("d", "list", 1000, "0, 1, 2, 3, 4, 5, 6, 7, 8, 9…"),
        ("e", "set", 1, "member"),
        ("f", "sorted set", 2, "first, second"),
        ("g", "stream", None, ""),
    ]
    assert 900_000 < answer["keys"][0]["ttl_ms"] < 1_010_000
    assert answer["keys"][1]["ttl_ms"] is None
    assert answer["databases"][3] == 7


def test_pagination_returns_each_matching_key_once(store, without_token):
    names = [f"paged:{number:03}" for number in range(120)]
    store.set_many(dict.fromkeys(["paged", *names, "paged;"], b""))
    pages = [ask(without_token, "/page/keys", {"prefix": "paged:", "offset": at})[1] for at in range(0, 200, 50)]
    assert [key["name"] for page in pages for key in page["keys"]] == names


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/page/keys", {"database": 16}),  # the internal database, which holds password hashes
        ("/page/keys", {"offset": -1}),
        ("/page/keys", {"prefix": 1}),
        ("/page/flag", {"key": "no hex", "expected": "true"}),
        ("/page/flag", {"key": "61", "expected": "not a flag"}),
        ("/page/flag", {"key": "61", "expected": "true", "database": 16}),
    ],
)
def test_bad_requests_are_refused(with_token, path, body):
    assert ask(with_token, path, body, BEARER)[0] == 400


def test_flag_toggle_requires_the_token_keeps_the_ttl_and_detects_conflicts(store, with_token, without_token):
    store.set(b"flag\xff", b"true\n", ex=1000)
    flag = ask(without_token, "/page/keys", {"prefix": "flag"})[1]["keys"][0]["flag"]
    request = {"key": flag["key"], "expected": flag["value"]}
    assert ask(without_token, "/page/flag", request)[0] == 403
    assert ask(with_token, "/page/flag", request, BEARER)[0] == 200
    assert store[b"flag\xff"] == b"false"
    assert store.ttl(b"flag\xff") < 1010
    store[b"flag\xff"] = b"changed"
    assert ask(with_token, "/page/flag", request, BEARER)[0] == 409
    assert store[b"flag\xff"] == b"changed"


def test_held_locks_are_listed_and_counted(store, without_token):
    with store.lock("nightly", ttl=600) as lock, store.elected("scheduler", ttl=600) as role, store.lock(b"\0own"):
        time.sleep(0.05)  # the lock's age must grow even without writes
        locks = ask(without_token, "/page/service", {})[1]["locks"]
        assert [(one["name"], one["kind"], one["token"]) for one in locks] == [
            ("scheduler", "elected role", role.token),
            ("nightly", "lock", lock.token),
        ]
        assert locks[1]["holder"] == lock.holder
        assert (locks[1]["host"], locks[1]["pid"]) == (socket.gethostname(), os.getpid())
        assert 0.04 < locks[1]["age_s"] < 60
        assert ask(without_token, "/status")[1]["locks_held"] == 2
    assert ask(without_token, "/status")[1]["locks_held"] == 0


def test_locks_and_permits_can_be_revoked_by_token(store, with_token, without_token):
    def listed():
        return ask(with_token, "/page/service", {}, BEARER)[1]["locks"]

    with store.lock("stuck", ttl=600) as lock, store.semaphore("pool", 2, ttl=600):
        for row in listed():
            request = {"id": row["id"], "token": row["token"]}
            assert ask(without_token, "/page/revoke", request)[0] == 403
            assert ask(with_token, "/page/revoke", request | {"token": row["token"] + 1}, BEARER)[0] == 409
            assert ask(with_token, "/page/revoke", request, BEARER)[0] == 200
        rows = [(one["name"], one["kind"], one["is_revoked"]) for one in listed()]
        assert rows == [("stuck", "lock", True), ("pool", "semaphore", True)]
        assert listed()[0]["holder"] == lock.holder


def test_leader_change_is_reported_as_one_lease_lapse_even_without_the_old_leader(cluster, endpoints):
    old = cluster.wait_for_leader()
    new, term = old % 3 + 1, cluster.engines[old].status().term
    cluster.stores[new].increment("n")  # make the leader send its time, needed to timestamp the lapse
    cluster.engines[old].transfer_leadership(new)

    def told():
        lapses = [one for one in ask(endpoints[new], "/page/group")[1]["lapses"] if one["term"] == term]
        return [(one["holder"], one["cause"], one["next_leader"]) for one in lapses]

    wait_until(lambda: told() == [(old, "transfer", new)], "both members' records are one", ignoring=NO_ANSWER)
    endpoints[old].close()
    wait_until(lambda: told() == [(None, "handed_over", new)], "the successor's record remains", ignoring=NO_ANSWER)


def test_unresponsive_or_wrong_admin_address_is_shown_as_a_missing_report(cluster, without_token):
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        admins = {2: f"127.0.0.1:{hanging.getsockname()[1]}", 3: f"127.0.0.1:{without_token.port}"}
        with tenure.admin.serve(cluster.stores[1], admins=admins) as endpoint:
            wait_until(
                lambda: "another member" in ask(endpoint, "/page/group")[1]["members"][2]["missing"],
                "reason",
                ignoring=NO_ANSWER,
            )
            group = ask(endpoint, "/page/group")[1]
    assert ["report" in one for one in group["members"]] == [True, False, False]
    assert any(line.startswith("no report from member 2") for line in group["problems"])


FORK = """
import os, tenure.admin, tenure.testing
with tenure.testing.Cluster(1) as cluster:
    endpoint = tenure.admin.serve(cluster.leader)
    started, done = os.pipe(), os.pipe()
    if os.fork() == 0:
        os.close(done[1])
        endpoint.close()
        os.write(started[1], b".")
        os.read(done[0], 1)
        os._exit(0)
    os.read(started[0], 1)
    endpoint.close()
    tenure.admin.serve(cluster.leader, f"127.0.0.1:{endpoint.port}").close()
"""


def test_a_forked_child_does_not_keep_the_port():
    done = subprocess.run(
        [sys.executable, "-c", FORK], env=environment(), capture_output=True, timeout=HANG_S, check=False
    )
    assert done.returncode == 0, done.stderr


def test_only_the_pages_of_members_may_read_who_leads(cluster, endpoints):
    def allowed(origin):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", endpoints[1].port)) as connection:
            connection.request("GET", "/page/leader", headers={"Origin": origin})
            return connection.getresponse().getheader("Access-Control-Allow-Origin")

    assert allowed(origin := f"http://127.0.0.1:{endpoints[2].port}") == origin
    assert allowed("http://other.test") is None
    assert ask(endpoints[1], "/page/leader")[1].keys() == {"member_id", "leader"}
