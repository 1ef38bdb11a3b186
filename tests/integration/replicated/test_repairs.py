"""Members compare their states, and one that differs adopts the majority's."""

import collections.abc
import contextlib
import dataclasses
import hashlib
import itertools
import pickle
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until
from tests.integration.docs.documents import parsed

from tenure.engine import State
from tenure.engine._directory import differed_states
from tenure.engine._directory.recovery import recover
from tenure.engine._machines import comparisons, downloads, time_shares
from tenure.engine._machines.donor import Donor
from tenure.engine._machines.messages import Part, Peers, decode
from tenure.engine._machines.ranks import CONFIRMED
from tenure.errors import StateDiverged, StorageError
from tenure.replicated import _digest, command, local

CONFIG = dataclasses.replace(SHORT_PROMISES, max_message_bytes=16 << 10)


class Brittle:
    """Can be loaded only by the test that a donor makes, or not at all."""

    loads_left = 0

    def __getstate__(self):
        return True

    def __setstate__(self, state):
        Brittle.loads_left -= 1
        if Brittle.loads_left < 0:
            raise ValueError("cannot be loaded")


class Restless:
    """Has another value after each load."""

    def __init__(self):
        self.id = uuid.uuid4()

    def __setstate__(self, state):
        self.__init__()


class Endless(collections.abc.Set):
    """Pickles at once, and never finishes listing its items."""

    def __iter__(self):
        return itertools.count()

    def __len__(self):
        return 1

    def __contains__(self, item):
        return True

    def __reduce__(self):
        return Endless, ()


@local("odd_ones")
class Shop:
    odd_ones = set()  # noqa: RUF012 - the ids of the objects whose machine has another currency

    def __init__(self):
        self.orders, self.prices, self.count = {}, [], 0

    @command
    def order(self):
        self.orders[id := uuid.uuid4().hex] = "new"
        return id

    @command
    def ship(self, id):
        self.orders[id] += " and shipped"

    @command
    def price(self):
        self.prices.append("USD" if id(self) in self.odd_ones else "EUR")

    @command
    def rely_on_dollars(self):
        return self.prices.index("USD")

    @command
    def add(self):
        self.count += 1
        return self.count

    @command
    def keep(self, expression):
        self.kept = eval(expression)


class HashedShop(Shop):
    def state_hash(self):
        return hashlib.sha256(repr(self.prices).encode()).digest()


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(comparisons, "INTERVAL_S", 0.05)
    monkeypatch.setattr(comparisons, "PATIENCE_S", 1000)
    monkeypatch.setattr(time_shares, "SHARE", 0.5)
    monkeypatch.setattr(downloads, "FIRST_ANSWER_S", 1000)


@pytest.fixture
def start():
    with contextlib.ExitStack() as stack:

        def start(cls=Shop, size=3, odd=()):
            """Member 1 leads, and has found all members equal."""
            cluster = stack.enter_context(LocalCluster(size, machine=cls, config=CONFIG))
            stack.callback(Shop.odd_ones.clear)
            Shop.odd_ones.update(id(cluster.machines[member].owner) for member in odd)
            on_all(cluster, lambda shop: None)
            await_round(cluster)
            await_confirmation(cluster)
            return cluster

        yield start


def on_all(cluster, function):
    return [cluster.replicas[id].read(function) for id in cluster.running()]


def await_round(cluster):
    """Wait until all running members have reported on the leader's present state."""
    engine = cluster.leading_engine()
    index, leading = engine.applied_index, engine._runner._object_pump._agreement.comparisons

    def has_ended():
        last = leading._round
        return last and last.check.at_index >= index and last.reports.keys() >= set(cluster.running())

    wait_until(has_ended)


def await_confirmation(cluster):
    wait_until(lambda: all(cluster.engines[id]._runner._history.rank == CONFIRMED for id in cluster.running()))


def notices(cluster, code="states_differ"):
    found = {id: cluster.engines[id].status().notices for id in cluster.running()}
    return {id: notice.message for id, own in found.items() for notice in own if notice.code == code}


def await_repair(cluster, *ids):
    wait_until(lambda: [id for id, message in notices(cluster).items() if "has adopted" in message] == list(ids))
    return notices(cluster)


def prices(shop):
    return shop.prices


# --------------------------------------------------------------------------------------------------------- who wins


def test_equal_members_raise_no_alarm_and_write_no_entry(start, caplog):
    cluster = start()
    cluster.replicas[2].call(Shop.add)
    index = cluster.engines[1].applied_index
    await_round(cluster)
    assert cluster.engines[1].status().last_index == index
    assert not [record for record in caplog.records if record.levelname == "ERROR"]
    assert [engine.status().notices for engine in cluster.engines.values()] == [()] * 3


@pytest.mark.parametrize("cls", [Shop, HashedShop])
@pytest.mark.parametrize(("size", "odd"), [(3, [1]), (3, [3]), (5, [1, 4]), (5, [2, 5])])
def test_minority_adopts_the_majoritys_state_and_keeps_its_own_in_a_file(start, cls, size, odd):
    cluster = start(cls, size, odd)
    cluster.replicas[2].call(cls.price)
    messages = await_repair(cluster, *odd)
    assert on_all(cluster, prices) == [["EUR"]] * size
    for id, message in messages.items():
        assert message.startswith(f"member {id}: {cls.__name__}.{'prices' if cls is Shop else 'state_hash()'} differed")
        assert ("Callers may have received results that the adopted state contradicts" in message) is (1 in odd)
        assert (path := cluster.directory / str(id) / "differed-1.pickle").name in message
        assert pickle.loads(path.read_bytes()).prices == ["USD"]


def test_leader_wins_if_all_differ_so_that_no_acknowledged_id_is_lost(start):
    cluster = start()
    ids = {cluster.replicas[number % 3 + 1].call(Shop.order) for number in range(30)}
    wait_until(lambda: on_all(cluster, lambda shop: set(shop.orders)) == [ids] * 3)
    await_repair(cluster, 2, 3)


def test_former_leader_is_told_that_callers_saw_results_that_are_lost(start, monkeypatch):
    cluster = start()
    with monkeypatch.context() as patches:
        patches.setattr(comparisons.Comparisons, "step", lambda *_: False)
        cluster.replicas[1].call(Shop.order)
        cluster.engines[1].transfer_leadership(2)
        cluster.stop(1)
        monkeypatch.setattr(comparisons, "PATIENCE_S", 0)
    await_repair(cluster, 3)
    cluster.replicas[2].call(Shop.add)
    await_round(cluster)
    cluster.start(1)
    assert "Callers may have received results that the adopted state contradicts" in await_repair(cluster, 1, 3)[1]


def test_state_hash_decides_what_is_compared(start):
    cluster = start(HashedShop)
    cluster.replicas[1].call(HashedShop.order)
    await_round(cluster)
    assert not cluster.engines[1]._runner._object_pump._agreement.comparisons._round.told


@pytest.mark.long
def test_leader_wins_after_a_wait_if_the_deciding_member_is_down(start, monkeypatch):
    cluster = start(odd=[2])
    cluster.stop(3)
    cluster.replicas[1].call(Shop.price)
    await_round(cluster)
    last = cluster.engines[1]._runner._object_pump._agreement.comparisons._round
    assert not last.told
    last.final_s = 0
    await_repair(cluster, 2)
    assert on_all(cluster, prices) == [["EUR"]] * 2


@pytest.mark.long
def test_member_that_was_cut_off_from_an_idle_group_is_compared_later(start):
    cluster = start(odd=[3])
    with cluster.isolated(3):
        cluster.replicas[1].call(Shop.price)
        leading = cluster.engines[1]._runner._object_pump._agreement.comparisons
        wait_until(lambda: leading._round.check.at_index == cluster.engines[1].applied_index)
    await_repair(cluster, 3)


def test_restarted_members_outvote_a_running_one_only_once_they_were_found_equal(start, monkeypatch):
    cluster = start(odd=[1])
    with monkeypatch.context() as patches:
        patches.setattr(comparisons.Comparisons, "step", lambda *_: False)
        cluster.replicas[1].call(Shop.price)
        on_all(cluster, prices)
        for id in (2, 3):
            cluster.stop(id)
            cluster.start(id)
            cluster.replicas[id].read(prices)
    await_repair(cluster, 2, 3)
    assert on_all(cluster, prices) == [["USD"]] * 3
    await_confirmation(cluster)
    cluster.replicas[1].call(Shop.price)
    wait_until(lambda: on_all(cluster, prices) == [["USD", "EUR"]] * 3)


BANK = """
class Bank:
    cents = 0

    @command
    def deposit(self, cents):
        self.cents += cents
"""
FEE = ("+= cents", "+= cents - 5")


def balances(cluster):
    return on_all(cluster, lambda bank: bank.cents)


@pytest.mark.parametrize("stored_in", ["checkpoint", "snapshot", "closing snapshot"])
def test_undone_release_loses_to_a_member_that_was_never_compared(deploy, monkeypatch, request, stored_in):
    good, bad = deploy(BANK).Bank, deploy(BANK, FEE).Bank
    if stored_in != "checkpoint":
        request.getfixturevalue("without_checkpoints")
    step = comparisons.Comparisons.step
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    with LocalCluster(3, machine=good, config=CONFIG) as cluster:
        for id in (2, 3):
            cluster.stop(id)
            cluster.start(id, state_machine=bad())
        cluster.replicas[1].call(good.deposit, 100)
        assert balances(cluster) == [100, 95, 95]
        for id in (2, 3):
            if stored_in == "snapshot":
                cluster.engines[id].take_snapshot()
            elif stored_in == "checkpoint":
                wait_until((cluster.directory / str(id) / "doubt").exists)
            (cluster.stop if stored_in == "closing snapshot" else cluster.kill)(id)
            cluster.start(id, state_machine=good())
            cluster.replicas[id].read(lambda bank: None)
        assert balances(cluster) == [100, 95, 95]
        monkeypatch.setattr(comparisons.Comparisons, "step", step)
        await_repair(cluster, 2, 3)
        assert balances(cluster) == [100] * 3


@pytest.mark.long
def test_member_that_is_deployed_last_does_not_overrule_the_new_leader(deploy, monkeypatch):
    old, new = deploy(BANK).Bank, deploy(BANK, ("+= cents", "+= cents or id(self)")).Bank
    step = comparisons.Comparisons.step
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    with LocalCluster(3, machine=old, config=CONFIG) as cluster:
        for id in (2, 3):
            cluster.stop(id)
            cluster.start(id, state_machine=new())
        cluster.replicas[1].call(old.deposit, 100)
        assert balances(cluster) == [100] * 3
        cluster.stop(1)
        wait_until(lambda: cluster.campaign(2) or cluster.engines[2].state is State.LEADER)
        cluster.replicas[2].call(new.deposit, 0)
        cluster.start(1, state_machine=new())
        _, told, _ = differing = balances(cluster)
        assert len(set(differing)) == 3
        monkeypatch.setattr(comparisons.Comparisons, "step", step)
        wait_until(lambda: len(set(balances(cluster))) == 1)
        assert balances(cluster) == [told] * 3


@pytest.mark.usefixtures("without_checkpoints")
def test_doubt_is_stored_again_after_a_failed_write_and_ends_with_a_recovery(deploy):
    good, bad = deploy(BANK).Bank, deploy(BANK, FEE).Bank
    with LocalCluster(3, machine=good, config=CONFIG) as cluster:
        cluster.stop(3)
        cluster.start(3, state_machine=bad())
        (path := cluster.directory / "3" / "doubt").mkdir()
        cluster.replicas[3].call(bad.deposit, 100)
        cluster.engines[3].take_snapshot()
        path.rmdir()
        cluster.replicas[3].call(bad.deposit, 100)
        cluster.engines[3].take_snapshot()
        assert path.is_file()
        cluster.stop(3)
        recover(path.parent, 3, free_addresses([3])[3])
        assert not path.exists()


@pytest.mark.usefixtures("without_checkpoints")
def test_previous_code_rebuilds_the_state_after_a_wrong_replay_and_its_repairs(deploy):
    def restart_all(cls):
        for id in (1, 2, 3):
            cluster.kill(id)
        for id in (1, 2, 3):
            cluster.start(id, state_machine=cls())
        wait_until(lambda: cluster.campaign(1) or cluster.engines[1].state is State.LEADER)

    good, bad = deploy(BANK).Bank, deploy(BANK, FEE).Bank
    with LocalCluster(3, machine=good, config=CONFIG) as cluster:
        for id in (1, 2, 3):
            cluster.replicas[id].call(good.deposit, 100)
            cluster.engines[id].take_snapshot()
        cluster.replicas[1].call(good.deposit, 100)
        assert balances(cluster) == [400] * 3
        restart_all(bad)
        wait_until(lambda: len(notices(cluster)) == 2 and len(set(balances(cluster))) == 1)
        await_confirmation(cluster)
        assert 400 not in balances(cluster)
        restart_all(good)
        assert balances(cluster) == [400] * 3


# ------------------------------------------------------------------------------------------------------- the repair


def test_wait_for_wakes_after_a_repair(start, monkeypatch):
    cluster, seen = start(odd=[3]), []
    with ThreadPoolExecutor() as threads:
        with monkeypatch.context() as patches:
            patches.setattr(comparisons.Comparisons, "step", lambda *_: False)
            cluster.replicas[3].call(Shop.price)
            waiting = threads.submit(cluster.replicas[3].wait_for, lambda shop: seen.append(1) or "EUR" in shop.prices)
            wait_until(lambda: seen)
        assert waiting.result()


def test_member_with_other_digests_still_gives_its_state_to_one_on_which_a_command_raises(start, monkeypatch):
    cluster = start()
    cluster.stop(3)
    monkeypatch.setattr(_digest, "DIGEST_VERSION", _digest.DIGEST_VERSION + 1)
    cluster.start(3)
    cluster.replicas[1].call(Shop.ship, cluster.replicas[1].call(Shop.order))
    wait_until(lambda: "has adopted" in notices(cluster).get(3, ""))


@pytest.mark.parametrize("odd", [1, 3])
def test_large_copy_bypasses_the_log_and_later_calls_are_not_lost(start, monkeypatch, odd):
    def send(peers, member, message):
        if isinstance(message, Part) and message.offset and not calls:
            halfway.append(message)
        else:
            usual(peers, member, message)

    cluster, usual, halfway, calls = start(odd=[odd]), Peers.send, [], []
    monkeypatch.setattr(Peers, "send", send)
    cluster.replicas[2].call(Shop.keep, "bytes(range(256)) * 4000")
    cluster.replicas[2].call(Shop.price)
    index = cluster.engines[1].applied_index
    wait_until(lambda: halfway)
    cluster.engines[odd]._request_snapshot(-1)  # it would leave no log that connects to the copy
    calls += [cluster.replicas[2].call(Shop.add) for _ in range(5)]
    await_repair(cluster, odd)
    assert on_all(cluster, lambda shop: (shop.prices, shop.count, len(shop.kept))) == [(["EUR"], 5, 1_024_000)] * 3
    assert cluster.engines[1].status().last_index == index + 5


@pytest.mark.usefixtures("without_checkpoints")
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_adopted_state_survives_a_kill(start, monkeypatch, has_snapshot):
    """A snapshot from before the repair has the same index, and must be written again."""
    cluster = start(odd=[3])
    with monkeypatch.context() as patches:
        patches.setattr(Donor, "on_fetch", lambda *_: None)
        patches.setattr(comparisons.Comparisons, "step", lambda *_: False)
        cluster.replicas[3].call(Shop.price)
        if has_snapshot:
            cluster.engines[3].take_snapshot()
    await_repair(cluster, 3)
    wait_until(lambda: cluster.engines[3].status().counters["snapshots"] > has_snapshot)
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    cluster.kill(3)
    Shop.odd_ones.add(id(shop := Shop()))
    cluster.start(3, state_machine=shop)
    assert cluster.replicas[3].read(prices) == ["EUR"]


def test_followers_on_which_a_command_raises_adopt_the_leaders_state(start, monkeypatch):
    cluster = start()
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    for member in cluster.replicas.values():
        member.call(Shop.ship, member.call(Shop.order))
    assert on_all(cluster, lambda shop: list(shop.orders.values())) == [["new and shipped"] * 3] * 3
    assert "Shop.ship raised an exception here, but not on the leader" in await_repair(cluster, 2, 3)[2]


def test_follower_stops_if_a_command_raises_and_the_leaders_state_cannot_be_copied(start, monkeypatch):
    cluster = start()
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    cluster.replicas[1].call(Shop.keep, "Brittle()")
    cluster.replicas[1].call(Shop.ship, cluster.replicas[1].call(Shop.order))
    wait_until(lambda: cluster.engines[2].state is State.FAILED)
    with pytest.raises(StateDiverged, match=r"Here, Shop\.ship raised KeyError"):
        cluster.replicas[2].read(prices)


def test_leader_keeps_its_state_if_an_acknowledged_call_fails_on_the_majoritys(start, monkeypatch, caplog):
    def send(peers, member, message):
        if isinstance(message, Part) and member == 1 and not parts:
            parts.append((peers, member, message))
        elif member != 1 or not isinstance(message, Part):
            usual(peers, member, message)

    cluster, usual, parts = start(odd=[1]), Peers.send, []
    monkeypatch.setattr(Peers, "send", send)
    cluster.replicas[1].call(Shop.price)
    wait_until(lambda: parts)
    monkeypatch.setattr(comparisons.Comparisons, "step", lambda *_: False)
    monkeypatch.setattr(comparisons.Comparisons, "on_report", lambda *_: None)
    monkeypatch.setattr("tenure.engine._machines.agreement.Agreement._can_vouch_for", lambda *_: True)
    assert cluster.replicas[1].call(Shop.rely_on_dollars) == 0
    usual(*parts[0])
    wait_until(lambda: "because a later call fails on that state (ValueError" in notices(cluster).get(1, ""))
    assert on_all(cluster, prices) == [["USD"]] * 3


@pytest.mark.parametrize(
    ("loads", "reason"), [(0, "its state cannot be loaded (ValueError"), (1, "that state cannot be loaded here")]
)
def test_state_that_cannot_be_loaded_is_not_adopted(start, monkeypatch, loads, reason):
    cluster = start(odd=[3])
    monkeypatch.setattr(Brittle, "loads_left", loads)
    cluster.replicas[1].call(Shop.keep, "Brittle()")
    cluster.replicas[1].call(Shop.price)
    wait_until(lambda: reason in notices(cluster).get(3, ""))
    cluster.replicas[3].call(Shop.add)
    assert on_all(cluster, lambda shop: (shop.prices, shop.count)) == [(["EUR"], 1), (["EUR"], 1), (["USD"], 1)]


def test_member_adopts_no_state_while_it_cannot_keep_its_own(start, monkeypatch):
    def fail(*_, **__):
        raise StorageError("the disk is full")

    cluster = start(odd=[3])
    with monkeypatch.context() as patches:
        patches.setattr(differed_states, "replace_file", fail)
        cluster.replicas[1].call(Shop.price)
        wait_until(lambda: "cannot save its own state first (StorageError" in notices(cluster).get(3, ""))
        assert cluster.replicas[3].read(prices) == ["USD"]
    await_repair(cluster, 3)


def test_first_and_latest_replaced_states_are_kept(tmp_path):
    for number in range(1, 13):
        differed_states.write(tmp_path, b"%d" % number, sync=False)
    assert sorted(int(path.read_bytes()) for path in tmp_path.iterdir()) == [1, 10, 11, 12]


def test_kept_state_loads_with_references_to_the_object_and_counters(start):
    cluster = start(odd=[3])
    cluster.replicas[1].call(Shop.keep, "[self, itertools.count(7)]")
    cluster.replicas[1].call(Shop.price)
    await_repair(cluster, 3)
    kept = pickle.loads((cluster.directory / "3" / "differed-1.pickle").read_bytes())
    assert kept.kept[0] is kept
    assert repr(kept.kept[1]) == repr(itertools.count(7))


def test_kept_state_loads_with_iterators_that_continue_where_they_were(start):
    cluster = start(odd=[3])
    iterators = "itertools.cycle('abc'), itertools.chain('a', 'bc'), itertools.repeat('b')"
    cluster.replicas[1].call(Shop.keep, f"[items for items in ({iterators}) if next(items)]")
    cluster.replicas[1].call(Shop.price)
    await_repair(cluster, 3)
    kept = pickle.loads((cluster.directory / "3" / "differed-1.pickle").read_bytes()).kept
    assert ["".join(itertools.islice(items, 4)) for items in kept] == ["bcab", "bc", "bbbb"]


def test_manuals_recipe_undoes_a_repair(start, deploy):
    first, *_ = parsed("docs/replicated.md")
    (recipe,) = parsed("docs/replicated.md", "When members differ")
    manual = deploy("\n" + first.text.partition("with Replicated")[0] + recipe.text)
    cluster = start(manual.RestorableStock)
    cluster.replicas[3].call(manual.Stock.add, "hat", 2)
    await_round(cluster)
    cluster.replicas[3].read(lambda stock: stock.left.update(hat=7))
    cluster.replicas[3].call(manual.Stock.add, "hat", 1)
    await_repair(cluster, 3)
    assert on_all(cluster, lambda stock: stock.left) == [{"hat": 3}] * 3
    manual.undo_repair(cluster.replicas[3], cluster.directory / "3" / "differed-1.pickle")
    assert on_all(cluster, lambda stock: stock.left) == [{"hat": 8}] * 3


# -------------------------------------------------------------------------------------------- what is only reported


def test_attribute_that_differs_again_is_reported_and_no_longer_repaired(start):
    cluster = start(odd=[3])
    cluster.replicas[1].call(Shop.keep, "Restless()")
    wait_until(lambda: "Shop.kept differed on member" in notices(cluster, "not_repaired").get(1, ""))
    cluster.replicas[1].call(Shop.add)
    await_round(cluster)
    assert not cluster.engines[1]._runner._object_pump._agreement.comparisons._round.told
    cluster.replicas[1].call(Shop.price)
    wait_until(lambda: on_all(cluster, prices) == [["EUR"]] * 3, "other attributes are still repaired")


@pytest.mark.parametrize(
    ("cls", "kept", "cause"),
    [(Shop, "__import__('threading').Lock()", "TypeError: cannot pickle"), (HashedShop, "0", "instead of a digest")],
)
def test_failed_digest_is_reported(start, monkeypatch, cls, kept, cause):
    cluster = start(cls)
    monkeypatch.setattr(HashedShop, "state_hash", lambda shop: hash(shop.count))
    cluster.replicas[1].call(cls.keep, kept)
    wait_until(lambda: [cause in message for message in notices(cluster, "not_compared").values()] == [True] * 3)


def test_large_state_is_compared_when_the_leader_takes_a_snapshot(start, monkeypatch):
    cluster = start(odd=[3])
    monkeypatch.setattr(time_shares, "MAX_PAUSE_S", -1)
    monkeypatch.setattr(time_shares, "MAX_IDLE_JOB_S", -1)
    monkeypatch.setattr(time_shares, "FIRST_RETRY_S", 0.01)
    cluster.replicas[1].call(Shop.keep, "list(range(100_000))")
    cluster.replicas[1].call(Shop.price)
    wait_until(lambda: 1 in notices(cluster, "compared_at_snapshots"))
    assert cluster.replicas[3].read(prices) == ["USD"]
    cluster.engines[1].take_snapshot()
    await_repair(cluster, 3)


def test_endless_comparison_at_a_snapshot_is_given_up_and_reported(start, monkeypatch):
    cluster = start()
    monkeypatch.setattr(time_shares, "MAX_IDLE_JOB_S", 0)
    monkeypatch.setattr(comparisons, "SNAPSHOT_LIMIT_S", 0.05)
    cluster.replicas[1].call(Shop.keep, "Endless()")
    await_round(cluster)
    cluster.engines[1].take_snapshot()
    wait_until(lambda: ["was given up" in text for text in notices(cluster, "not_compared").values()] == [True] * 3)
    assert [member.call(Shop.add) for member in cluster.replicas.values()] == [1, 2, 3]


def test_state_with_a_step_that_cannot_be_interrupted_is_soon_compared_only_at_snapshots(start, monkeypatch):
    def slow_hash(shop):
        hashed.append(id(shop))
        end_s = time.thread_time() + 0.04
        while time.thread_time() < end_s:
            pass
        return bytes(8)

    monkeypatch.setattr(time_shares, "FIRST_RETRY_S", 0.01)
    cluster, hashed = start(HashedShop), []
    monkeypatch.setattr(HashedShop, "state_hash", slow_hash)
    leader, share = id(cluster.machines[1].owner), cluster.engines[1]._runner._object_pump._reporter.share
    wait_until(lambda: cluster.replicas[1].call(HashedShop.add) and share.failures >= 4)
    assert hashed.count(leader) == 2
    assert 1 in notices(cluster, "compared_at_snapshots")


PROGRAM = """
HOST = "a"

class Site:
    @command
    def visit(self):
        self.host = HOST
"""


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("hosts", ["aab", "abc"])
def test_members_with_other_code_are_not_repaired_but_named(deploy, monkeypatch, hosts):
    classes = [deploy(PROGRAM, ('"a"', repr(host))).Site for host in hosts]
    with LocalCluster(3, machine=classes[0], config=CONFIG) as cluster:
        for id in (2, 3):
            cluster.stop(id)
            cluster.start(id, state_machine=classes[id - 1]())
        on_all(cluster, lambda site: None)
        cluster.replicas[1].call(classes[0].visit)
        await_round(cluster)
        if hosts == "aab":
            assert not notices(cluster, "not_compared"), "two versions are usual in a deployment"
            leading = cluster.engines[1]._runner._object_pump._agreement.comparisons
            leading._other_code = (0, leading._other_code[1])
        wait_until(lambda: "such as the host's name" in notices(cluster, "not_compared").get(1, ""))
        assert on_all(cluster, lambda site: site.host) == list(hosts)


WITH_POSTPONED_ANNOTATIONS = """
import pydantic

Order = type(pydantic.BaseModel)("Order", (pydantic.BaseModel,), {"__module__": __name__, FIELDS})

class Orders:
    @command
    def place(self):
        self.order = Order()
"""


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("upgraded", [1, 3])
def test_new_field_that_the_fingerprint_misses_counts_as_other_code(deploy, upgraded):
    """As after `from __future__ import annotations`, the fields leave no trace in the model's code."""
    old, new = (
        deploy(WITH_POSTPONED_ANNOTATIONS, ("FIELDS", fields)).Orders
        for fields in ("'__annotations__': {}", "'__annotations__': {'tags': 'list'}, 'tags': []")
    )
    with LocalCluster(3, machine=old, config=CONFIG) as cluster:
        cluster.stop(upgraded)
        cluster.start(upgraded, state_machine=new())
        on_all(cluster, lambda orders: None)
        cluster.replicas[2].call(old.place)
        await_round(cluster)
        last = cluster.leading_engine()._runner._object_pump._agreement.comparisons._round
        assert len({report.code for report in last.reports.values()}) == 1
        assert last.other_code in ({upgraded}, {1, 2, 3} - {upgraded})
        assert not last.told


@pytest.mark.parametrize("data", [b"", b"junk", pickle.dumps(("Later", 1)), pickle.dumps(("Check", 1)), b"N."])
def test_message_of_another_release_is_ignored(data):
    assert decode(data) is None


def test_report_of_the_previous_release_is_understood():
    report = decode(pickle.dumps(("Report", 1, (7, 1), None, {}, 2, 0, -3, True)))
    assert (report.code, report.rank, report.is_provisional) == ((7, 1), -3, True)
