"""Compatibility with the formats introduced in release 3dd9f532.

The sample has replicated classes, a state machine's initial state, forced revocations, and per-process groups. The
writers were killed. The pickles refer to classes in `__main__`.
"""

import contextlib
import dataclasses
import enum
import gzip
import json
import pickle
import sys

import pytest
from tests.faults.record_caches import run_tenure
from tests.faults.samples import CONFIG, Sample, described, opened
from tests.harness import postgresql_server
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S

import tenure
from tenure.coordinator import Coordinator, KeyValueMachine
from tenure.engine import NativeEngine
from tenure.engine._directory.share import Share
from tenure.engine._share_engine import ShareEngine
from tenure.errors import CommandUnavailable, Refused
from tenure.replicated import Replicated, command

ALONE = {"members": {1: "127.0.0.1:0"}, "config": CONFIG}
LONGEST_TEXT = 600  # CONTENTS.json stores longer attributes as a size and digest

Size = enum.Enum("Size", {"SMALL": "s", "LARGE": "l"}, type=str)
Order = dataclasses.make_dataclass("Order", ["article", "n", "price", "day", "size"], frozen=True)
Till = dataclasses.make_dataclass("Till", [("shop", object, dataclasses.field(repr=False)), "cents"])


class SoldOut(Refused):
    pass


class Shop:
    """A later version of the sample's class. Only the attribute `added` is new."""

    def __init__(self):
        self.left, self.orders, self.untouched, self.added = {}, None, None, 7

    @command
    def take(self, article, /, n=1, *notes, cents=0, **more):
        if (left := self.left.get(article, 0) - n) < 0:
            error = SoldOut()
            error.article, error.left = article, left + n
            raise error
        self.recent.append((article, n, notes, more))
        self.till.cents += cents
        self.left[article] = left
        return left

    @command
    def sell(self, order):
        self.take(order.article, order.n)
        self.orders += [order]

    @command
    def keep(self, name, value):
        vars(self)[name] = value
        return value

    @command
    def fail(self):
        self.left.clear()  # no longer raises, so replay must rely on the log's skip entries


@pytest.fixture
def sample(tmp_path, monkeypatch):
    for cls in (Size, Order, Till, SoldOut):
        monkeypatch.setattr(cls, "__module__", "__main__")
        monkeypatch.setattr(sys.modules["__main__"], cls.__name__, cls, raising=False)
    return Sample("3dd9f532", tmp_path)


def check_state(member, meant):
    texts = member.read(lambda shop: {name: repr(value) for name, value in vars(shop).items()})
    found = {name: text if len(text) < LONGEST_TEXT else described(text.encode()) for name, text in texts.items()}
    assert found == {name: value for name, value in meant.items() if " " not in name}
    assert member.read(lambda shop: shop.same_dictionary is shop.left and shop.till.shop is shop)


@pytest.mark.parametrize("name", ["replicated-log", "replicated-snapshot", "backup-of-replicated"])
def test_reads_recorded_replicated_class(sample, name):
    path = sample.folder / name
    if path.is_file():
        run_tenure("restore", path, path := path.with_name("restored"), "--cluster", "shop")
    for _ in range(2):
        with Replicated(Shop, path, cluster="shop", **ALONE) as shop:
            check_state(shop, sample.contents[name])


def test_reads_recorded_call_results_and_supported_commands(sample):
    meant = sample.contents["replicated-answers"]
    members = free_addresses([1, 2, 3])
    with contextlib.ExitStack() as stack:
        one, two = (
            stack.enter_context(Replicated(Shop, path, cluster="shop", member_id=id, members=members, config=CONFIG))
            for id in (1, 2)
            for path in [sample.folder / "replicated-answers" / str(id)]
        )
        for name, request in sample.contents["noted"]["replicated-answers"]["requests"].items():
            answer, expected = (
                two.engine.propose(bytes.fromhex(request)).value,
                meant["answers to repeated calls"][name],
            )
            if "refusal" in name:
                assert pickle.loads(pickle.loads(answer[1:])[0]["article"]) == "scarf"
            else:
                assert described(answer if "cancelled" in name else pickle.loads(answer)) == expected
        check_state(one, meant)
        with pytest.raises(CommandUnavailable, match="member 3"):
            one.call(Shop.sell, None)


def test_recorded_initial_state_overrides_constructor_state(sample):
    class Tally:
        pieces = (b"{}",)

        def apply(self, batch):
            counts, name = json.loads(self.pieces[0]), batch[0].data.decode()
            self.pieces = (json.dumps(counts | {name: counts.get(name, 0) + 1}).encode(), *self.pieces[1:])
            return [None]

        def snapshot(self):
            return self.pieces

        def restore(self, pieces):
            self.pieces = tuple(pieces)

    engine = NativeEngine(Tally(), directory=sample.folder / "initial-state", cluster_id="stock", member_id=1, **ALONE)
    with Coordinator(engine) as stock:
        counts, *between, note = stock.read(lambda tally: tally.pieces)
    found = [json.loads(counts), described(between), described(note)]
    assert found == sample.contents["initial-state"]["with another initial state"]


def check_holders(store, meant):
    for title, holder in meant["holders"].items():
        kind, name = title.split(" ", 1)
        owner = getattr(store, kind)(name).owner()
        assert (owner and owner.token) == (holder and holder["token"]), title
    for name, holders in meant["permits"].items():
        assert [one.token for one in store.semaphore(name, 1).owners()] == [one["token"] for one in holders.values()]


@pytest.mark.parametrize("name", ["locks", "backup-of-postgresql"])
def test_reads_recorded_forcibly_revoked_locks(sample, name):
    with opened(sample, name) as store:
        check_holders(store, sample.contents[name])


def test_cache_keys_match_recorded_results(sample):
    with opened(sample, "cached") as store:
        results = store.cached(name="all", ttl=HANG_S, stale=HANG_S, timeout=HANG_S)(lambda n: "computed anew")
        assert [results(1), results(2)] == [sample.contents["cached"]["results"][f"all {n}"] for n in (1, 2)]


def test_reads_keys_and_locks_from_recorded_postgresql_dump(sample):
    meant = sample.contents["postgresql.sql.gz"]
    with postgresql_server.Server() as server:
        (dump := server.folder / "dump.sql").write_bytes(
            gzip.decompress((sample.folder / "postgresql.sql.gz").read_bytes())
        )
        server.tool("psql", "-X", "-v", "ON_ERROR_STOP=1", "-c", "SET ROLE app", "-f", dump)
        with tenure.open(server.url, failover_pause_s=0.1, config=CONFIG, create=False) as store:
            assert described(dict(store.items())) == meant["keys"]
            check_holders(store, meant)


def check_strings(store, meant):
    strings = {key: one["value"] for key, one in meant.items() if isinstance(one["value"], str)}
    assert {key: described(store[key]) for key in strings} == strings


@pytest.mark.parametrize("group", [0, 1])
def test_reads_recorded_directory_of_one_group(sample, group):
    share = Share(group, 2)
    directory = sample.folder / "groups" / str(group + 1)
    engine = ShareEngine(
        KeyValueMachine(), share, b"", directory=directory, cluster_id=share.cluster_in("shop"), member_id=group + 1,
        members={group + 1: "127.0.0.1:0"}, redis="127.0.0.1:0", config=CONFIG,
    )  # fmt: skip
    with Coordinator(engine) as coordinator:
        check_strings(coordinator.kv, sample.contents["groups"][f"keys of group {group}"])


@pytest.mark.parametrize("group", [0, 1])
def test_restores_recorded_backup_of_one_group(sample, group):
    backup, restored = sample.folder / "backups-of-groups" / f"group-{group}", sample.folder / "restored"
    run_tenure("restore", backup, restored, "--one-group", "--cluster", "part")
    with tenure.open(restored, cluster="part", **ALONE) as store:
        check_strings(store, sample.contents["backups-of-groups"][f"keys of group {group}"])
