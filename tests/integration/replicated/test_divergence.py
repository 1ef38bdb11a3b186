"""Detection of commands whose results differ between members or on replay."""

import json
import re
import urllib.request

import pytest
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

from tenure.errors import StateDiverged
from tenure.replicated import Replicated

from .stock import Stock, left

pytestmark = pytest.mark.usefixtures("without_checkpoints")

PROGRAM = """
import dataclasses

@dataclasses.dataclass(frozen=True)
class Policy:
    most: int

POLICY = Policy(most=5000)

class Bank:
    def __init__(self):
        self.balance = 0

    @command(raises=ValueError)
    def deposit(self, amount):
        if amount > POLICY.most:
            raise ValueError("too much")
        self.balance += amount
"""


def codes(member):
    return [notice.code for notice in member.engine.status().notices]


def test_diverging_member_logs_one_error_and_keeps_running(three, call, caplog):
    for member in three.replicas.values():
        member.read(left)
    three.replicas[3].read(lambda state: state.left.update(hat=100))
    assert call(three.replicas[2], Stock.add, "hat") == 3
    index = three.engines[2].applied_index
    call(three.replicas[2], Stock.keep, 1)
    for _ in range(3):
        call(three.replicas[2], Stock.add, "hat")
    assert [three.replicas[id].read(left)["hat"] for id in (1, 2, 3)] == [6, 6, 104]
    assert [codes(three.replicas[id]) for id in (1, 2, 3)] == [[], [], ["answers_differ"]]
    (record,) = [one for one in caplog.records if getattr(one, "event", None) == "answers_differ"]
    assert record.levelname == "ERROR"
    assert record.message.startswith(f"member 3: Stock.add at index {index} has another answer here")
    three.stop(3)
    three.start(3)
    three.replicas[3].read(left)
    assert codes(three.replicas[3]) == []


@pytest.mark.parametrize("most", ["5000", "500"])
def test_declared_exception_on_replay_is_reported_but_member_stays_healthy(deploy, tmp_path, most):
    cls = deploy(PROGRAM).Bank
    member = Replicated(cls, tmp_path, config=STABLE)
    for _ in range(3):
        member.call(cls.deposit, 1000)
    member.close(graceful=False)
    admin = free_addresses([1])[1]
    with Replicated(deploy(PROGRAM, ("5000", most)).Bank, tmp_path, config=STABLE, admin=admin) as member:
        assert member.read(lambda bank: bank.balance) == (3000 if most == "5000" else 0)
        with urllib.request.urlopen(f"http://{admin}/health", timeout=HANG_S) as response:
            notices = json.load(response).get("notices", [])
    assert ["Bank.deposit at index" in one["message"] for one in notices] == [True] * (most == "500")


STRICTER = ("> POLICY.most", "> 500")


def killed_after_deposits(cls, directory):
    member = Replicated(cls, directory, config=STABLE)
    for _ in range(3):
        member.call(cls.deposit, 1000)
    member.close(graceful=False)


def balance_and_codes(cls, directory, **options):
    with Replicated(cls, directory, config=STABLE, **options) as member:
        return member.read(lambda bank: bank.balance), codes(member)


def test_undoing_a_bad_deployment_restores_the_state(deploy, tmp_path, caplog):
    killed_after_deposits(deploy(PROGRAM).Bank, tmp_path)
    for _ in range(2):
        with pytest.raises(
            StateDiverged, match=r"or Python's version has changed, and Bank\.deposit at index \d+ now has another"
        ):
            balance_and_codes(deploy(PROGRAM, STRICTER).Bank, tmp_path)
    assert "do not agree" not in caplog.text
    accepting = {"accept_replay_up_to": 100}
    assert balance_and_codes(deploy(PROGRAM, STRICTER).Bank, tmp_path, **accepting) == (0, ["answers_differ"])
    assert "closing without a snapshot (the current code returned different results for earlier calls" in caplog.text
    assert balance_and_codes(deploy(PROGRAM).Bank, tmp_path) == (3000, [])


def test_the_way_that_the_error_names_accepts_the_state_computed_by_new_code(deploy, tmp_path):
    killed_after_deposits(deploy(PROGRAM).Bank, tmp_path)
    cls = deploy(PROGRAM, STRICTER).Bank
    with pytest.raises(StateDiverged) as caught:
        balance_and_codes(cls, tmp_path, accept_replay_up_to=1)
    index = int(re.search(r"accept_replay_up_to=(\d+)", str(caught.value))[1])
    with Replicated(cls, tmp_path, config=STABLE, accept_replay_up_to=index) as member:
        member.read(lambda bank: bank.balance)
        member.engine.take_snapshot()
    assert balance_and_codes(cls, tmp_path) == (0, [])


def test_command_that_draws_ids_does_not_stop_a_member_after_a_deployment(deploy, tmp_path):
    drawing = ("self.balance += amount", "return __import__('uuid').uuid4().hex")
    killed_after_deposits(deploy(PROGRAM, drawing).Bank, tmp_path)
    cls = deploy(PROGRAM, drawing, ("> POLICY.most", "> 6000")).Bank
    assert balance_and_codes(cls, tmp_path) == (0, ["answers_differ"])


def test_command_that_returns_an_id_drawn_by_another_does_not_stop_a_member(deploy, tmp_path):
    drawing = "self.id = __import__('uuid').uuid4().hex\n\n    @command\n    def receipt(self):\n        return self.id"
    member = Replicated(cls := deploy(PROGRAM, ("self.balance += amount", drawing)).Bank, tmp_path, config=STABLE)
    member.call(cls.deposit, 1)
    assert member.call(cls.receipt) == member.call(cls.receipt)
    member.close(graceful=False)
    cls = deploy(PROGRAM, ("self.balance += amount", drawing), ("> POLICY.most", "> 6000")).Bank
    assert balance_and_codes(cls, tmp_path) == (0, ["answers_differ"])


def test_close_takes_a_snapshot_if_changed_code_reproduces_the_results(deploy, tmp_path):
    killed_after_deposits(deploy(PROGRAM).Bank, tmp_path)
    assert balance_and_codes(deploy(PROGRAM, ("> POLICY.most", "> 6000")).Bank, tmp_path) == (3000, [])
    assert list(tmp_path.glob("closed-*"))


def test_close_snapshots_nondeterministic_state_if_the_code_is_unchanged(deploy, tmp_path):
    drawing = ("self.balance += amount", "self.balance = __import__('uuid').uuid4().hex; return self.balance")
    killed_after_deposits(cls := deploy(PROGRAM, drawing).Bank, tmp_path)
    replayed, noticed = balance_and_codes(cls, tmp_path)
    assert noticed == ["answers_differ"]
    assert balance_and_codes(cls, tmp_path)[0] == replayed
