"""`examples/another_engine`: the coordinator on a real PySyncObj cluster. Elections can occur at any time."""

import asyncio
import contextlib
import importlib
import subprocess
import sys
from unittest import mock

import pytest
from tests.harness.ports import free_addresses
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

from tenure import errors
from tenure.coordinator import Coordinator
from tenure.engine import Engine, LeaseProvider, State

pysyncobj = pytest.importorskip("pysyncobj")

EXAMPLE = ROOT / "examples/another_engine"
ELECTION = (errors.OutcomeUnknown, errors.Timeout, errors.NotLeader, errors.ProposalRefused)

# PySyncObj leaves some of its files for the garbage collector to close.
pytestmark = [pytest.mark.uninstrumented, pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")]


class Names:
    """A set, so that commands are idempotent."""

    def __init__(self):
        self.names, self.was_restored = set(), False

    def apply(self, batch):
        [command] = batch
        if command.data == b"refuse":
            raise errors.Refused("not that name")
        self.names.add(command.data.decode())
        return [command.data.upper()]

    def snapshot(self):
        return [name.encode() for name in self.names]

    def restore(self, pieces):
        self.names, self.was_restored = {piece.decode() for piece in pieces}, True


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts a member of a group, and returns its coordinator."""
    monkeypatch.syspath_prepend(EXAMPLE)
    kind, addresses = importlib.import_module("pysyncobj_engine").PySyncObjEngine, free_addresses((1, 2, 3))
    with contextlib.ExitStack() as stack:

        def start(id, size=3, **conf):
            members = dict(list(addresses.items())[:size])
            coordinator = Coordinator(kind(Names(), tmp_path / str(id), id, members, **conf))
            stack.callback(coordinator.close, graceful=False)
            return coordinator

        yield start
    collect_garbage()


def add(member, name):
    return wait_until(lambda: member.dispatch(name), ignoring=ELECTION).value


def names(member):
    member.lease_read(HANG_S)
    with member.engine.lock:
        return set(member.engine.state_machine.names)


def leader_first(members):
    leader = wait_until(lambda: next((one for one in members if one.engine.state is State.LEADER), None))
    return [leader, *(one for one in members if one is not leader)]


def test_readme_program_runs():
    command = [sys.executable, "three_members.py", *free_addresses((1, 2, 3)).values()]
    printed = subprocess.check_output(command, cwd=EXAMPLE, text=True, timeout=HANG_S)
    assert printed.splitlines() == ["member 2 reads b'hello'", "member 3 reads b'hello'"]


def test_reads_see_every_write_and_require_a_quorum(start):
    members = [start(id) for id in (1, 2, 3)]
    assert isinstance(members[0].engine, Engine)
    assert not isinstance(members[0].engine, LeaseProvider)
    for writer, name in zip(members, "abc", strict=True):
        assert add(writer, name.encode()) == name.upper().encode()
        assert all(name in names(reader) for reader in members)
    assert asyncio.run(members[0].aio.lease_read(HANG_S)) > 3
    leader, *survivors = leader_first(members)
    leader.close(graceful=False)
    assert [names(one) for one in survivors] == [set("abc")] * 2
    leader, follower = leader_first(survivors)
    follower.close(graceful=False)
    assert leader.try_lease_read() is None
    with pytest.raises(errors.Timeout):
        leader.lease_read(0.1)
    with pytest.raises(errors.Closed):
        follower.engine.propose(b"d")


def test_leadership_is_verified_and_transferred(start):
    members = [start(id) for id in (1, 2, 3)]

    def transfer():
        leader, target, _ = (one.engine for one in leader_first(members))
        leader.verify_leader()
        assert leader.transfer_leadership(target.member_id) == target.member_id
        return [one.id for one in leader.configuration().members if one.leader] == [target.member_id]

    wait_until(transfer, ignoring=ELECTION)


def test_non_leader_raises_not_leader(start):
    engine = start(1).engine
    for call in (engine.verify_leader, engine.transfer_leadership, lambda: engine.propose(b"a", forward=False)):
        with pytest.raises(errors.NotLeader):
            call()


def test_a_late_member_catches_up_from_a_snapshot(start):
    first, _ = (start(id, logCompactionMinEntries=3) for id in (1, 2))
    for name in "abcdefgh":
        add(first, name.encode())
    late = start(3)
    assert names(late) == set("abcdefgh")
    assert late.engine.state_machine.was_restored


def test_state_survives_rejection_and_restart_but_exception_stops_member(start):
    with start(1, size=1) as member:
        add(member, b"a")
        with pytest.raises(errors.Refused, match="not that name"):
            member.dispatch(b"refuse", timeout=HANG_S)
    member = start(1, size=1)
    assert names(member) == {"a"}
    with pytest.raises(errors.OutcomeUnknown):
        member.dispatch(b"\xff", timeout=HANG_S)
    with pytest.raises(errors.MemberFailed, match="UnicodeDecodeError"):
        member.lease_read()


def test_pysyncobj_voting_is_unsafe_for_leases():
    """A follower that has just answered its leader votes for another member, however long its election timeout is."""
    timeouts = {"raftMinTimeout": 1e3, "raftMaxTimeout": 2e3, "connectionTimeout": 3e3}
    own, *others = free_addresses((1, 2, 3)).values()
    transport = mock.NonCallableMock()
    follower = pysyncobj.SyncObj(own, others, pysyncobj.SyncObjConf(autoTick=False, **timeouts), transport=transport)
    (leader, rival), [receive] = follower.otherNodes, transport.setOnMessageReceivedCallback.call_args.args
    receive(leader, {"type": "append_entries", "term": 1, "commit_index": 1, "prevLogIdx": 1, "prevLogTerm": 0})
    receive(rival, {"type": "request_vote", "term": 2, "last_log_index": 1, "last_log_term": 0})
    sent = [(call.args[0], call.args[1]["type"]) for call in transport.send.call_args_list]
    assert sent == [(leader, "next_node_idx"), (rival, "response_vote")]
