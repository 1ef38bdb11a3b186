"""Tests for the admin endpoint's status, health and metrics, and its handling of bad clients."""

import contextlib
import http.client
import json
import socket
from contextlib import suppress

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import HANG_S, wait_until
from tests.unit.admin.fake_members import REPORT, FixedReport

from tenure._process.threads import daemon_thread
from tenure._store.machine import KeyValueMachine
from tenure.admin import AdminServer, Latencies, ask_status
from tenure.admin import server as server_module
from tenure.admin.latency import MAX_SAMPLES, LatencyRing
from tenure.admin.messages import unreachable_lines
from tenure.admin.report import MemberReport, metrics_text
from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine
from tenure.engine._network.addresses import split
from tenure.errors import AddressUnavailable, ProtocolError, Timeout


@pytest.fixture
def server():
    with AdminServer(FixedReport(), "127.0.0.1", 0) as running:
        yield running


def fetch(server: AdminServer, path: str, method: str = "GET") -> tuple[int, str]:
    connection = http.client.HTTPConnection(server.host, server.port, timeout=HANG_S)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_status_is_json(server):
    code, body = fetch(server, "/status?pretty")
    assert code == 200
    assert json.loads(body) == REPORT


def test_head_matches_get_without_a_body(server):
    connection = http.client.HTTPConnection(server.host, server.port, timeout=HANG_S)
    with contextlib.closing(connection):
        for path, code in (("/health", 200), ("/status", 200), ("/metrics", 200), ("/nowhere", 404)):
            connection.request("HEAD", path)
            response = connection.getresponse()
            said = int(response.headers["Content-Length"])
            assert (response.status, response.read()) == (code, b"")
            connection.close()
            assert said == len(fetch(server, path)[1])


def test_health_status_code_reflects_member_health():
    for healthy, expected in ((True, 200), (False, 503)):
        with AdminServer(FixedReport(healthy=healthy), "127.0.0.1", 0) as running:
            code, body = fetch(running, "/health")
            told = json.loads(body)
            assert (code, told["healthy"], told["notices"][0]["members"]) == (expected, healthy, [2])


def test_health_names_unreachable_members():
    report = FixedReport()
    report.unreachable = lambda: {"3": "three.example:7101: name_unknown"}
    with AdminServer(report, "127.0.0.1", 0) as running:
        assert json.loads(fetch(running, "/health")[1])["unreachable"] == {"3": "three.example:7101: name_unknown"}


def test_status_lines_name_unreachable_members():
    problem = "member 2 cannot reach member 3 at three.example:7101 (for 4 s): the host name is unknown"
    assert unreachable_lines([REPORT, {"error": "no answer"}]) == [f"{problem}; check the name in the settings"]


def test_other_paths_and_methods_are_refused(server):
    assert fetch(server, "/nowhere")[0] == 404
    assert fetch(server, "/status", "POST")[0] == 405
    assert fetch(server, "/status", "PUT")[0] == 501


@pytest.mark.parametrize(("beginning", "status"), [(b"GET /", b"414"), (b"GET / HTTP/1.1\r\nlong: ", b"431")])
def test_overlong_line_is_rejected_before_it_is_complete(server, beginning, status):
    with socket.create_connection((server.host, server.port), timeout=HANG_S) as client:
        client.sendall(beginning + b"x" * (65_537 - len(beginning.rpartition(b"\n")[2])))
        assert client.recv(100).split()[1] == status


def test_metrics_use_prometheus_text_format(server):
    code, body = fetch(server, "/metrics")
    assert code == 200
    samples = {}
    described = set()
    for line in body.splitlines():
        if line.startswith("# "):
            described.add(line.split()[2])
            continue
        name, value = line.rsplit(" ", 1)
        assert name.partition("{")[0] in described
        samples[name] = float(value)
    assert samples["tenure_up"] == 1
    assert samples['tenure_state{state="leader"}'] == 1
    assert samples['tenure_state{state="follower"}'] == 0
    assert samples["tenure_term"] == 7
    assert samples["tenure_lease_remaining_seconds"] == 0.75
    assert samples['tenure_lease_lapses_total{cause="deadline"}'] == 2
    assert samples["tenure_fence_hits_total"] == 100
    assert samples['tenure_peer_connected{peer="1",address="one.example:7101"}'] == 1
    assert samples['tenure_peer_connected{peer="3",address="three.example:7101"}'] == 0
    assert samples['tenure_peer_state_seconds{peer="3",address="three.example:7101"}'] == 4
    assert samples['tenure_peer_trouble{peer="3",address="three.example:7101",trouble="name_unknown"}'] == 1
    assert samples['tenure_latency_seconds{call="lease_read",quantile="0.99"}'] == 1.5e-06
    assert not any("state_hash" in name for name in samples)  # a hash is meaningless as a metric


def test_closed_member_reports_tenure_up_0():
    assert "tenure_up 0" in metrics_text({"member_id": 1, "state": "closed"})


def test_idle_connections_do_not_starve_other_clients(monkeypatch):
    monkeypatch.setattr(server_module, "REQUEST_TIMEOUT_S", 0.3)
    monkeypatch.setattr(server_module.AdminHandler, "timeout", 0.3)
    with AdminServer(FixedReport(), "127.0.0.1", 0) as running:
        silent = [socket.create_connection((running.host, running.port)) for _ in range(server_module.MAX_CONCURRENT)]
        assert fetch(running, "/status")[0] == 200
        for one in silent:
            one.close()


def test_client_sending_one_byte_at_a_time_is_disconnected(monkeypatch):
    monkeypatch.setattr(server_module, "REQUEST_TIMEOUT_S", 0.3)
    with (
        AdminServer(FixedReport(), "127.0.0.1", 0) as running,
        socket.create_connection((running.host, running.port), timeout=HANG_S) as slow,
        pytest.raises(OSError),
    ):
        wait_until(lambda: slow.sendall(b"G"), "the server hangs up")


@pytest.fixture
def endless_requests(monkeypatch):
    """Disable request timeouts, so that waiting for an idle client would hang the test."""
    monkeypatch.setattr(server_module, "REQUEST_TIMEOUT_S", 3600)
    monkeypatch.setattr(server_module.AdminHandler, "timeout", 3600)


def connect_silently(stack: contextlib.ExitStack, server: AdminServer) -> None:
    """Open more connections than the server has slots."""
    for _ in range(2 * server_module.MAX_CONCURRENT):
        stack.enter_context(socket.create_connection((server.host, server.port)))
    assert fetch(server, "/health")[0] == 200  # connections are accepted in order


def test_idle_connections_do_not_block_close(endless_requests):
    with contextlib.ExitStack() as stack:
        running = AdminServer(FixedReport(), "127.0.0.1", 0)
        connect_silently(stack, running)
        running.close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((running.host, running.port))


def test_timer_start_failure_frees_the_request_slot(monkeypatch):
    def no_watchdog(name, *arguments):
        if name == "tenure-admin-watchdog":
            raise RuntimeError("can't start new thread")
        return daemon_thread(name, *arguments)

    with AdminServer(FixedReport(), "127.0.0.1", 0) as running:
        with monkeypatch.context() as limited:
            limited.setattr(server_module, "daemon_thread", no_watchdog)
            for _ in range(server_module.MAX_CONCURRENT + 1):
                with (
                    socket.create_connection((running.host, running.port), timeout=HANG_S) as client,
                    suppress(OSError),
                ):
                    client.sendall(b"GET /status HTTP/1.0\r\n\r\n")
                    assert client.recv(1) == b""
        assert fetch(running, "/status")[0] == 200


def test_address_in_use_raises_address_unavailable(server):
    with pytest.raises(AddressUnavailable) as caught:
        AdminServer(FixedReport(), "127.0.0.1", server.port)
    assert caught.value.address == f"127.0.0.1:{server.port}"


def test_status_client_returns_the_report(server):
    assert ask_status(f"127.0.0.1:{server.port}") == REPORT


def test_status_client_raises_on_timeout_or_closed_port():
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        address = f"127.0.0.1:{stranger.getsockname()[1]}"
        with pytest.raises(Timeout):
            ask_status(address, timeout=0.2)
    with pytest.raises(ConnectionError):
        ask_status(address, timeout=1)


def test_status_client_raises_protocol_error_on_unexpected_json(monkeypatch):
    monkeypatch.setattr(FixedReport, "status", lambda self: ["no member"])
    with AdminServer(FixedReport(), "127.0.0.1", 0) as running, pytest.raises(ProtocolError):
        ask_status(f"127.0.0.1:{running.port}")


@pytest.mark.parametrize(
    ("text", "found"),
    [("10.0.0.1:80", ("10.0.0.1", 80)), ("[::1]:7001", ("::1", 7001)), ("localhost:0", ("localhost", 0))],
)
def test_split_address_returns_host_and_port(text, found):
    assert split("address", text) == found


@pytest.mark.parametrize(
    "text", ["", "host", ":80", "host:", "host:http", "host:70000", "host:-1", "a\r\nB: c:80", "a b:80"]
)
def test_split_address_rejects_malformed_input(text):
    with pytest.raises(ValueError, match=r"host:port|valid host name"):
        split("address", text)


def test_admin_addresses_need_brackets_around_ipv6_like_all_others():
    with pytest.raises(ValueError, match="must be in brackets"):
        ask_status("::1:7001")


def test_ring_buffer_keeps_the_latest_samples():
    ring = LatencyRing(kept=100)
    assert ring.summary() == {"count": 0}
    for value in range(1, 1001):
        ring.record(value)
    assert ring.summary() == {"count": 1000, "p50_ns": 950, "p99_ns": 999}


def test_percentiles_work_with_one_or_two_samples():
    latencies = Latencies("read")
    latencies["read"].record(5)
    assert latencies.summary() == {"read": {"count": 1, "p50_ns": 5, "p99_ns": 5}}
    latencies["read"].record(9)
    assert latencies.summary() == {"read": {"count": 2, "p50_ns": 5, "p99_ns": 9}}
    assert MAX_SAMPLES >= 1000  # enough samples for a meaningful p99


def test_status_succeeds_if_the_member_closes_mid_request(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    machine = KeyValueMachine()
    engine = NativeEngine(machine, directory=tmp_path, cluster_id=bytes(16), member_id=1, members={1: address})
    status = engine.status

    def status_at_the_end():
        found = status()
        engine.status = status
        engine.close()
        return found

    engine.status = status_at_the_end
    report = MemberReport(Coordinator(engine), facts={})
    with AdminServer(report, "127.0.0.1", 0) as server:
        code, body = fetch(server, "/status")
    assert (code, json.loads(body)["state"]) == (200, "closed")


def test_idle_connections_do_not_delay_requests(endless_requests, server):
    with contextlib.ExitStack() as stack:
        connect_silently(stack, server)
        for _ in range(5):
            assert fetch(server, "/health")[0] == 200
