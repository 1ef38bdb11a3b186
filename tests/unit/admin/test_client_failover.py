"""`AdminClient.post` retries during an election, and skips unreachable members."""

import contextlib
import socket

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import HANG_S
from tests.unit.admin.fake_members import FakeMembers

from tenure.admin import AdminClient, AdminServer, MemberControl
from tenure.errors import NotLeader, Timeout

REMOVAL = ("/v1/members", {"change": "remove", "id": 3})


@contextlib.contextmanager
def endpoint(engine, admins=None):
    with AdminServer(object(), "127.0.0.1", 0, control=MemberControl(engine, admins=admins)) as server:
        yield f"127.0.0.1:{server.port}"


@pytest.fixture
def dead():
    return f"127.0.0.1:{free_port()}"


@pytest.mark.parametrize("named_leader", [3, None])
def test_change_succeeds_once_the_dead_leader_is_replaced(dead, named_leader):
    engine = FakeMembers()
    engine.refusals = [NotLeader("not the leader", leader=named_leader)] * 2
    with endpoint(engine, {3: dead}) as alive:
        assert AdminClient([alive, dead]).post(*REMOVAL, timeout=HANG_S)["voters"] == [1, 2]


def test_unreachable_leader_raises_connection_error(dead):
    with endpoint(FakeMembers(leader=3), {3: dead}) as alive, pytest.raises(ConnectionError, match=dead):
        AdminClient([alive]).post(*REMOVAL, timeout=0.3)


@pytest.mark.parametrize("is_listed", [True, False], ids=["first address", "redirect"])
def test_unresponsive_host_uses_only_part_of_the_timeout(dead, monkeypatch, is_listed):
    connect, waits_s = socket.create_connection, []

    def connect_or_time_out(address, timeout, *rest):
        if dead.endswith(f":{address[1]}"):
            waits_s.append(timeout)
            raise TimeoutError
        return connect(address, timeout, *rest)

    monkeypatch.setattr(socket, "create_connection", connect_or_time_out)
    engine = FakeMembers()
    engine.refusals = [] if is_listed else [NotLeader("not the leader", leader=3)]
    with endpoint(engine, {3: dead}) as alive:
        AdminClient([dead, alive] if is_listed else [alive]).post(*REMOVAL, timeout=60)
    assert 0 < sum(waits_s) < 40


def test_timeout_at_a_dead_machine_keeps_the_refusal_of_a_running_member(dead, monkeypatch):
    connect = socket.create_connection

    def connect_or_time_out(address, *rest):
        if dead.endswith(f":{address[1]}"):
            raise TimeoutError
        return connect(address, *rest)

    monkeypatch.setattr(socket, "create_connection", connect_or_time_out)
    engine = FakeMembers()
    engine.refusals = [NotLeader("there is no majority")]
    with endpoint(engine, {}) as alive, pytest.raises(Timeout, match=f"^there is no majority; {dead} did not answer"):
        AdminClient([alive, dead]).post(*REMOVAL, timeout=0)
