"""Compatibility with the formats introduced in release 25a58941.

The sample has a jump of versions, ephemeral keys, records, marks of secrets, cached results with a digest, and a
replicated class that stores a constant. The writers were killed. The pickles refer to names in `__main__`.
"""

import dataclasses
import enum
import gzip
import sys

import pytest
from tests.faults.record_caches import run_tenure
from tests.faults.samples import CONFIG, Sample
from tests.harness import postgresql_server
from tests.harness.restores import end_pause_of_locks
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.holders import held_from, holders_command
from tenure._services.settings.secrets import MARK_PREFIX, mark_name
from tenure.replicated import Replicated, command

CENTURY_S = 100 * 365 * 86400
NOBODY = object()

Colour = enum.Enum("Colour", {"RED": 1})


@dataclasses.dataclass(frozen=True)
class User:
    name: str
    visits: dict[int, str] = dataclasses.field(default_factory=dict)


class Board:
    def __init__(self):
        self.owner, self.cells = None, []

    @command
    def mark(self, cell):
        self.owner = NOBODY
        self.cells.append(cell)
        return len(self.cells)

    @command
    def add(self, cell):
        self.cells.append(cell)


@pytest.fixture
def sample(tmp_path):
    return Sample("25a58941", tmp_path)


def check_services(store, sample, name):
    meant = sample.contents[name]
    assert repr(dict(store.records("users/", User).items())) == meant["users"]
    assert (store["entries"].decode(), store["mail/password"].decode()) == (meant["entries"], meant["password"])
    assert [[store[key].decode(), store.ttl(key) > CENTURY_S / 2] for key in store.keys("offer/")] == meant["offers"]
    assert store.peek_limit("calls", 10, per=CENTURY_S).remaining == meant["remaining"]
    marks = store._backend.query(holders_command(MARK_PREFIX, MARK_PREFIX + b"\xff"), HANG_S)
    assert [held_from(row).name for row in marks] == [mark_name(b"mail/password")]
    wait_until(lambda: not list(store.keys("workers/")), "the killed writer's ephemeral keys end")
    with store.lock("ledger", timeout=HANG_S) as lock:
        assert lock.token > sample.contents["noted"][name]["token"]


def test_every_entry_of_the_sample_has_a_test(sample):
    tested = {"services", "restored", "backup", "classes", "postgresql.sql.gz"}
    assert {path.name for path in sample.folder.iterdir()} == {*tested, "CONTENTS.json"}


@pytest.mark.parametrize("name", ["services", "restored"])
def test_reads_recorded_directory(sample, name):
    with tenure.open(sample.folder / name, config=CONFIG) as store:
        check_services(store, sample, name)


def test_restores_recorded_backup_of_a_store_that_has_jumped(sample):
    run_tenure("restore", sample.folder / "backup", sample.folder / "again")
    with tenure.open(sample.folder / "again", config=CONFIG) as store:
        end_pause_of_locks(store)
        check_services(store, sample, "backup")


def test_reads_recorded_postgresql_dump(sample):
    with postgresql_server.Server() as server:
        dump = server.folder / "dump.sql"
        dump.write_bytes(gzip.decompress((sample.folder / "postgresql.sql.gz").read_bytes()))
        server.tool("psql", "-X", "-v", "ON_ERROR_STOP=1", "-c", "SET ROLE app", "-f", dump)
        with tenure.open(server.url, failover_pause_s=0.1, config=CONFIG, create=False) as store:
            check_services(store, sample, "postgresql.sql.gz")


def test_recorded_constant_keeps_its_identity(sample, monkeypatch):
    main = sys.modules["__main__"]
    monkeypatch.setattr(main, "NOBODY", NOBODY, raising=False)
    for cls in (Colour, User, Board):
        monkeypatch.setattr(cls, "__module__", "__main__")
        monkeypatch.setattr(main, cls.__name__, cls, raising=False)
    meant = sample.contents["classes"]
    with Replicated(
        Board, sample.folder / "classes", cluster="shop", members={1: "127.0.0.1:0"}, config=CONFIG
    ) as board:
        assert board.read(lambda one: (repr(one.cells), one.owner is NOBODY)) == (meant["cells"], True)
        assert board.call(Board.mark, 1) == meant["next"]
