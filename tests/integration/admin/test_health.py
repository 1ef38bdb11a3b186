"""`/health` and `/health/leader`, as a load balancer uses them."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import NO_ELECTIONS, STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire
from tests.integration.docs.documents import parsed

import tenure
import tenure.admin
from tenure._dev import file_faults

UNHEALTHY_AFTER_S = 10.0
GREETING_S = 2.0  # a link counts as silent since its last byte


def ask(endpoint, path="/health", method="GET"):
    """The status, and the JSON of the body if it has one."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", endpoint.port, timeout=HANG_S)) as connection:
        connection.request(method, path)
        reply = connection.getresponse()
        return reply.status, json.loads(reply.read() or "null")


def await_reasons(endpoint):
    """Wait for a 503, and return the members that its notices name, by code."""

    def reasons():
        status, answer = ask(endpoint)
        return status == 503 and {one["code"]: one["members"] for one in answer["notices"]}

    return wait_until(reasons)


@contextlib.contextmanager
def served(size, config=NO_ELECTIONS, **options):
    with LocalCluster(size, config=config, **options) as cluster, contextlib.ExitStack() as stack:
        yield cluster, {id: stack.enter_context(tenure.admin.serve(one)) for id, one in cluster.stores.items()}


def test_a_follower_without_a_working_link_to_its_leader_is_unhealthy():
    """Member 2 cannot connect to the leader, the leader cannot connect to 3, and 4 has lost only another follower."""
    with Network() as network, served(5, network=network) as (cluster, endpoints):
        began = time.monotonic()
        network.take_down((2, 1), (1, 3), (4, 5), (5, 4))
        for id in (2, 3):
            assert await_reasons(endpoints[id]) == {"leader_unreachable": [id, 1]}
            assert time.monotonic() - began > UNHEALTHY_AFTER_S - GREETING_S
            assert cluster.engines[id].leader == 1
        assert [ask(endpoints[id])[0] for id in (1, 4, 5)] == [200] * 3
        network.bring_up()
        wait_until(lambda: all(ask(one) == (200, {"healthy": True}) for one in endpoints.values()))


def test_a_member_whose_log_stalls_is_unhealthy():
    with served(1) as (cluster, endpoints), ThreadPoolExecutor(1) as pool:
        began = time.monotonic()
        file_faults.configure("stall_sync=until_told")
        try:
            write = pool.submit(cluster.stores[1].set, "key", b"value")
            assert await_reasons(endpoints[1]) == {"log_stalled": [1]}
            assert time.monotonic() - began > UNHEALTHY_AFTER_S - GREETING_S
            assert ask(endpoints[1], "/health/leader")[0] == 503
        finally:
            file_faults.let_syncs_go()
            file_faults.clear()
        write.result(HANG_S)
        wait_until(lambda: ask(endpoints[1], "/health/leader")[0] == 200)


@pytest.mark.release
def test_a_member_that_receives_a_snapshot_stays_healthy():
    config = without_sync(replace(STABLE, snapshot_every=20))
    with Network() as network, LocalCluster(3, config=config, network=network) as cluster:
        cluster.stop(3)
        for number in range(200):
            cluster.stores[1].set(f"key{number % 30}", os.urandom(100_000))
        wait_until(lambda: cluster.engines[1].status().first_index > 100)
        network.directions[1, 3].bytes_per_s = 200_000
        cluster.start(3)
        with tenure.admin.serve(cluster.stores[3]) as endpoint:
            wait_until(lambda: ask(endpoint)[0] == 200)
            began = time.monotonic()

            def is_installed():
                assert ask(endpoint)[0] == 200
                return cluster.engines[3].status().counters["snapshots_installed"]

            wait_until(is_installed)
            assert time.monotonic() - began > UNHEALTHY_AFTER_S


def test_only_the_leader_answers_health_leader_with_200():
    with served(3, redis=True) as (cluster, endpoints):
        wait_until(lambda: ask(endpoints[1], "/health/leader") == (200, {"healthy": True, "leads": True}))
        wait_until(lambda: ask(endpoints[2], "/health/leader") == (503, {"healthy": True, "leads": False}))
        cluster.engines[1].transfer_leadership(2)
        wait_until(lambda: [ask(endpoints[id], "/health/leader", "HEAD")[0] for id in (1, 2, 3)] == [503, 200, 503])
        assert ask(endpoints[2], "/health/leader", "POST")[0] == 405
        with tenure.connect(cluster.engines[2].redis_address) as store, tenure.admin.serve(store) as connected:
            wait_until(lambda: ask(connected) == (200, {"healthy": True}))
            assert ask(connected, "/health/leader")[0] == 503


def test_the_manuals_haproxy_sends_clients_to_the_leader(tmp_path):
    if (haproxy := shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")) is None:
        pytest.skip("needs haproxy")
    (block,) = parsed("docs/operations.md", "Behind a load balancer")
    with ServedCluster(tmp_path) as cluster:
        ports = {"7120": free_port()}
        for id in cluster.members:
            ports |= {f"712{id}": cluster.port(id, "redis"), f"713{id}": cluster.port(id, "admin")}
        (file := tmp_path / "haproxy.cfg").write_text(re.sub(r"\b71\d\d\b", lambda m: str(ports[m[0]]), block.text))

        def serves_only(id):
            def port_reached():
                with Wire(ports["7120"]) as wire:
                    return int(re.search(rb"tcp_port:(\d+)", wire.call("INFO", "server"))[1])

            return {port_reached() for _ in range(6)} == {cluster.port(id, "redis")}

        environment = {"PATH": os.environ["PATH"]}  # without a sanitizer's library
        with Process([haproxy, "-db", "-f", file], log=tmp_path / "haproxy.log", env=environment):
            first = cluster.leader_id()
            wait_until(lambda: serves_only(first), ignoring=(OSError, EOFError))
            cluster.stop(first)
            wait_until(lambda: serves_only(cluster.leader_id()), ignoring=(OSError, EOFError))
