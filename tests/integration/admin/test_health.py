"""`/health` and `/health/leader`, as a load balancer uses them."""

import contextlib
import http.client
import json
import os
import re
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
import redis
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import FAILOVER, NO_ELECTIONS, STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.docs.documents import parsed

import tenure
import tenure.admin
from tenure._dev import file_faults
from tenure.coordinator import Coordinator
from tenure.errors import TenureError

UNHEALTHY_AFTER_S = 10.0
GREETING_S = 2.0  # interval between peer keepalive messages


def ask(endpoint, path="/health", method="GET"):
    """Return the status and the JSON body, if any."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", endpoint.port, timeout=HANG_S)) as connection:
        connection.request(method, path)
        reply = connection.getresponse()
        return reply.status, json.loads(reply.read() or "null")


def await_reasons(endpoint):
    """Wait for a 503 and return the affected members for each notice code."""

    def reasons():
        status, answer = ask(endpoint)
        return status == 503 and {one["code"]: one["members"] for one in answer["notices"]}

    return wait_until(reasons)


@contextlib.contextmanager
def served(size, config=NO_ELECTIONS, **options):
    with LocalCluster(size, config=config, **options) as cluster, contextlib.ExitStack() as stack:
        yield cluster, {id: stack.enter_context(tenure.admin.serve(one)) for id, one in cluster.stores.items()}


def test_follower_disconnected_from_leader_is_unhealthy():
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


class Gated:
    """A state machine that applies nothing while its gate is closed."""

    def __init__(self, *, is_open=True):
        self.gate = threading.Event()
        if is_open:
            self.gate.set()

    def apply(self, batch):
        assert self.gate.wait(HANG_S)
        return [None] * len(batch)


def test_member_becomes_healthy_after_catching_up_and_stays_healthy_when_lagging():
    config = replace(NO_ELECTIONS, apply_limit_s=HANG_S, snapshot_every=0)
    with LocalCluster(3, config=config, machine=Gated) as cluster:
        cluster.stop(3)
        cluster.engines[1].propose(b"missed")
        engine = cluster.start(3, state_machine=(machine := Gated(is_open=False)))
        with tenure.admin.serve(Coordinator(engine, close_engine=False)) as endpoint:
            try:
                wait_until(lambda: engine.status().commit_index == cluster.engines[1].status().commit_index)
                assert (engine.leader, ask(endpoint)[0]) == (1, 503)
                machine.gate.set()
                wait_until(lambda: ask(endpoint)[0] == 200)
                assert engine.status().counters["reads"] == 0, "its own read is not counted"
                machine.gate.clear()
                index = cluster.engines[1].propose(b"later").index
                wait_until(lambda: engine.status().commit_index >= index)
                assert (engine.applied_index < index, ask(endpoint)[0]) == (True, 200)
            finally:
                machine.gate.set()


@pytest.mark.parametrize("groups", [1, 3])
def test_restarted_member_is_unhealthy_until_it_reaches_the_leader(groups):
    with Network() as network, LocalCluster(3, config=NO_ELECTIONS, network=network, groups=groups) as cluster:
        cluster.stop(3)
        network.cut((3, 1), (3, 2))
        engine = cluster.start(3)
        with tenure.admin.serve(cluster.stores[3]) as endpoint:
            assert ask(endpoint)[0] == 503
            network.heal()
            wait_until(lambda: ask(endpoint)[0] == 200)
            assert all(group.leader and not group._is_catching_up for group in engine.groups)


def test_a_learner_whose_leader_has_stepped_down_is_unhealthy():
    with served(3, FAILOVER) as (cluster, endpoints):

        def demote():
            leader = cluster.leading_engine()
            if leader.member_id == 3:
                leader.transfer_leadership(1)
            elif 3 in leader.configuration().voters:
                leader.demote(3)
            return 3 in cluster.engines[3].configuration().learners

        wait_until(demote, ignoring=(TenureError,))
        wait_until(lambda: ask(endpoints[3])[0] == 200)
        leader = cluster.leader_id()
        cluster.kill(other := 3 - leader)
        wait_until(lambda: await_reasons(endpoints[3]))
        if cluster.engines[3].leader == leader:  # a stall may have caused a leader change
            assert await_reasons(endpoints[3]) == {"leader_silent": [3, leader]}
        cluster.start(other)
        wait_until(lambda: ask(endpoints[3]) == (200, {"healthy": True}))


@pytest.mark.release
def test_a_member_that_receives_a_snapshot_stays_healthy():
    config = without_sync(replace(STABLE, snapshot_every=20))
    with Network() as network, served(3, config, network=network) as (cluster, endpoints):
        wait_until(lambda: ask(endpoints[3])[0] == 200)
        network.take_down((1, 3))
        for number in range(200):
            cluster.stores[1].set(f"key{number % 30}", os.urandom(100_000))
        wait_until(lambda: cluster.engines[1].status().first_index > 100)
        network.directions[1, 3].bytes_per_s = 200_000
        network.bring_up()
        wait_until(lambda: cluster.engines[3].status().counters["snapshot_received_bytes"])
        began = time.monotonic()

        def is_installed():
            assert ask(endpoints[3])[0] == 200
            return cluster.engines[3].status().counters["snapshots_installed"]

        wait_until(is_installed)
        assert time.monotonic() - began > UNHEALTHY_AFTER_S


def test_leader_health_endpoint_returns_200_only_on_the_leader():
    with served(3, redis=True) as (cluster, endpoints):
        wait_until(lambda: ask(endpoints[1], "/health/leader") == (200, {"healthy": True, "leads": True}))
        wait_until(lambda: ask(endpoints[2], "/health/leader") == (503, {"healthy": True, "leads": False}))
        cluster.engines[1].transfer_leadership(2)
        wait_until(lambda: [ask(endpoints[id], "/health/leader", "HEAD")[0] for id in (1, 2, 3)] == [503, 200, 503])
        assert ask(endpoints[2], "/health/leader", "POST")[0] == 405
        with tenure.connect(cluster.engines[2].redis_address) as store, tenure.admin.serve(store) as connected:
            wait_until(lambda: ask(connected) == (200, {"healthy": True}))
            assert ask(connected, "/health/leader")[0] == 503


@pytest.mark.long
@pytest.mark.parametrize("has_certificate", [True, False])
def test_documented_haproxy_config_routes_clients_to_the_leader(tmp_path, has_certificate):
    if (haproxy := shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")) is None:
        pytest.skip("needs haproxy")
    (block,) = parsed("docs/operations.md", "Behind a load balancer")
    if has_certificate:
        authority = Authority(tmp_path / "tenure-cluster/members")
        own = authority.issue()
        files = {"certificate_file": own.certificate, "key_file": own.key, "authority_file": authority.certificate}
        text, tls = block.text, {"ssl": True, "ssl_ca_certs": authority.certificate}
    else:
        files, text, tls = {}, re.sub(r" check-ssl ca-file \S+", "", block.text), {}
    with ServedCluster(tmp_path, settings=files) as cluster:
        port = free_port()
        text = text.replace(":7120", f":{port}")
        for id in cluster.members:
            local = f"127.0.0.1:{cluster.port(id, 'redis')} port {cluster.port(id, 'admin')}"
            text = text.replace(f"10.0.0.{id}:7121 port 7131", local)
        (file := tmp_path / "haproxy.cfg").write_text(text)

        def serves_only(id):
            def port_reached():
                with redis.Redis("127.0.0.1", port, retry=None, **tls) as client:
                    return client.info("server")["tcp_port"]

            return {port_reached() for _ in range(6)} == {cluster.port(id, "redis")}

        environment = {"PATH": os.environ["PATH"]}  # do not preload a sanitizer
        with Process([haproxy, "-db", "-f", file], log=tmp_path / "haproxy.log", cwd=tmp_path, env=environment):
            first = cluster.leader_id()
            wait_until(lambda: serves_only(first), ignoring=(redis.ConnectionError,))
            cluster.stop(first)
            wait_until(lambda: serves_only(cluster.leader_id()), ignoring=(redis.ConnectionError,))
