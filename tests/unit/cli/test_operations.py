"""Tests the admin commands against an endpoint backed by a fake member."""

import json

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_port
from tests.unit.admin.fake_members import FakeMembers

from tenure.admin import AdminServer, MemberControl
from tenure.cli.app import app
from tenure.errors import LearnerBehind, NotLeader, OutcomeUnknown, WouldLoseQuorum

TOKEN = "correct-horse-battery-staple"


class NoReport:
    def status(self):
        return {"member_id": 1}

    def healthy(self):
        return True


@pytest.fixture
def engine():
    return FakeMembers()


@pytest.fixture
def address(engine):
    with AdminServer(NoReport(), "127.0.0.1", 0, control=MemberControl(engine)) as server:
        yield f"127.0.0.1:{server.port}"


def tenure(*arguments: str, **environment: str):
    return CliRunner().invoke(app, arguments, env={"TENURE_ADMIN": None, "TENURE_ADMIN_TOKEN": None} | environment)


def test_members_list_prints_addresses_and_roles(address):
    done = tenure("members", "list", "--admin", address)
    assert done.exit_code == 0, done.output
    lines = done.stdout.splitlines()
    assert [line.split() for line in lines if "voter" in line] == [
        ["1", "10.0.0.1:7101", "voter", "leader", "-"],
        ["2", "10.0.0.2:7101", "voter", "-"],
        ["3", "10.0.0.3:7101", "voter", "-"],
    ]


def test_members_subcommands_change_the_membership(address, engine):
    for arguments, voters, learners in [
        (("add-learner", "4", "10.0.0.4:7101"), {1, 2, 3}, {4}),
        (("promote", "4"), {1, 2, 3, 4}, set()),
        (("demote", "4"), {1, 2, 3}, {4}),
        (("remove", "4"), {1, 2, 3}, set()),
        (("add", "5", "10.0.0.5:7101"), {1, 2, 3, 5}, set()),
    ]:
        done = tenure("members", *arguments, "--admin", address)
        assert done.exit_code == 0, done.output
        assert (engine.voters, engine.learners) == (voters, learners)


def test_admin_commands_support_json_output(address):
    for arguments, field, value in [
        (("members", "list"), "asked", 1),
        (("members", "add-learner", "4", "10.0.0.4:7101"), "learners", [4]),
        (("snapshot",), "index", 4711),
        (("transfer-leader", "3"), "leader", 3),
    ]:
        done = tenure(*arguments, "--json", "--admin", address)
        assert done.exit_code == 0, done.output
        assert json.loads(done.stdout)[field] == value


def test_snapshot_and_transfer_leader_print_their_results(address):
    assert tenure("snapshot", "--admin", address).stdout == "member 1 has a snapshot at index 4,711\n"
    assert tenure("transfer-leader", "--admin", address).stdout == "member 2 leads\n"
    assert tenure("transfer-leader", "3", "--admin", address, "--timeout", "0.3").exit_code == 1  # no longer leader


def test_the_address_may_come_from_the_environment(address):
    assert tenure("members", "list", TENURE_ADMIN=address).exit_code == 0


def test_rejected_change_exits_1_with_the_reason(address, engine):
    engine.refusals = [WouldLoseQuorum("nobody would be left to vote")]
    done = tenure("members", "remove", "3", "--json", "--admin", address)
    assert done.exit_code == 1
    assert json.loads(done.stdout)["error"]["code"] == "would_lose_quorum"
    assert done.stderr == "tenure: nobody would be left to vote\n"


def test_unknown_outcome_exits_3_without_retrying(address, engine):
    engine.refusals = [OutcomeUnknown("no outcome before the deadline")]
    assert tenure("members", "remove", "3", "--admin", address).exit_code == 3
    assert len(engine.asked) == 1


def test_promote_waits_for_the_learner_to_catch_up(address, engine):
    engine.learners.add(4)
    engine.refusals = [LearnerBehind("behind", id=4)] * 3
    assert tenure("members", "promote", "4", "--admin", address).exit_code == 0
    assert 4 in engine.voters


def test_a_follower_that_cannot_redirect_names_the_leader(address, engine):
    engine.leader = 2
    done = tenure("members", "remove", "3", "--timeout", "0.3", "--admin", address)
    assert done.exit_code == 1
    assert done.stderr.endswith("does not lead; ask member 2: pass its admin address with --admin\n")


def test_not_leader_error_mentions_the_leader_only_once(address, engine):
    engine.refusals = [NotLeader("this member is not the leader; ask member 2", leader=2)]
    done = tenure("members", "remove", "3", "--timeout", "0.05", "--admin", address)
    assert done.stderr == "tenure: this member is not the leader; ask member 2: pass its admin address with --admin\n"


@pytest.mark.parametrize("peer", ["[fd00::1]:7101", "[2001:db8:a:b::1]:7101"])
def test_ipv6_address_is_not_treated_as_markup_or_emoji(address, engine, peer):
    engine.addresses[2] = peer
    assert peer in tenure("members", "list", "--admin", address).stdout


def test_unreachable_address_exits_1():
    address = f"127.0.0.1:{free_port()}"
    done = tenure("members", "list", "--admin", address)
    assert done.exit_code == 1
    assert address in done.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("members", "list"),
        ("members", "list", "--admin", "nowhere"),
        ("members", "remove", "zero", "--admin", "127.0.0.1:1"),
        ("members", "remove", "0", "--admin", "127.0.0.1:1"),
        ("members", "add", "4", "--admin", "127.0.0.1:1"),
        ("members", "list", "--admin", "127.0.0.1:1", "--token-file", "/nonexistent/token"),
    ],
)
def test_invalid_arguments_exit_2(arguments):
    assert tenure(*arguments).exit_code == 2


def test_token_is_read_from_a_file_or_the_environment(engine, tmp_path):
    file = tmp_path / "token"
    file.write_text(TOKEN + "\n")
    with AdminServer(NoReport(), "127.0.0.1", 0, control=MemberControl(engine), token=TOKEN) as server:
        address = f"127.0.0.1:{server.port}"
        assert tenure("members", "list", "--admin", address).exit_code == 1
        assert tenure("members", "list", "--admin", address, "--token-file", str(file)).exit_code == 0
        assert tenure("members", "list", "--admin", address, TENURE_ADMIN_TOKEN=TOKEN).exit_code == 0
