"""How a `Replicated` is opened, operated and closed."""

import asyncio
import contextlib
import json
import subprocess
import sys
import urllib.request

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.cli.app import app
from tenure.engine import NativeEngine, State
from tenure.errors import DirectoryLocked, InvalidArgument, StateDiverged
from tenure.replicated import Replicated

from .stock import Stock, left


def test_opens_from_settings_file_and_environment_variables(tmp_path, monkeypatch):
    peer = free_addresses([4])[4]
    file = tmp_path / "shop.toml"
    file.write_text(f'cluster = "shop"\n[members.4]\npeer = "{peer}"\ndirectory = "{tmp_path / "four"}"\n')
    variables = {"URL": str(file), "MEMBER_ID": "4", "APPLY_LIMIT_S": "77", "CALL_TIMEOUT_S": str(HANG_S)}
    for name, value in variables.items():
        monkeypatch.setenv(f"TENURE_{name}", value)

    async def use():
        async with Replicated(Stock) as stock:
            assert await stock.aio.call(Stock.add, "hat") == 3
        stock.close()
        return stock.engine

    engine = asyncio.run(use())
    assert (engine.cluster, engine.member_id, engine.config.apply_limit_s) == ("shop", 4, 77)
    assert engine.state is State.CLOSED


def test_admin_endpoint_serves_status_and_a_restorable_backup(tmp_path):
    admin = free_addresses([1])[1]
    with Replicated(Stock, tmp_path / "old", admin=admin, config=STABLE) as stock:
        stock.call(Stock.add, "coat")
        for path, expected in {"/health": '"healthy": true', "/page/group": "leader", "/": "<html"}.items():
            with urllib.request.urlopen(f"http://{admin}{path}", timeout=HANG_S) as reply:
                assert expected in reply.read().decode()
        for command in (
            ["backup", tmp_path / "file", "--admin", admin],
            ["restore", tmp_path / "file", tmp_path / "new"],
        ):
            result = CliRunner().invoke(app, [*map(str, command)], catch_exceptions=False)
            assert result.exit_code == 0, result.output
    with pytest.raises(OSError, match="refused"):
        urllib.request.urlopen(f"http://{admin}/health", timeout=HANG_S)
    with Replicated(Stock, tmp_path / "new", config=STABLE) as stock:
        assert stock.call(Stock.add, "coat") == 2
        assert stock.read(left) == {"hat": 2, "coat": 2}


class Large(Stock):
    def __init__(self):
        self.table = bytes(2 << 20)


@pytest.mark.parametrize(
    ("cls", "where", "how", "why"),
    [
        (Stock, "data", {"shared": True}, "one process for each member"),
        (Stock, "postgresql://app@127.0.0.1/shop", {}, "cannot run your class"),
        (Stock, "tenure://127.0.0.1:7101", {}, "cannot run your class"),
        (Stock, "memory://", {}, "cannot run your class"),
        (Stock(), "data", {}, "not an instance"),
        (Large, "data", {}, "load the data with commands"),
    ],
)
def test_unsupported_arguments_are_rejected_with_an_explanation(tmp_path, monkeypatch, cls, where, how, why):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidArgument, match=why):
        Replicated(cls, where, **how)
    assert list(tmp_path.iterdir()) == []


def test_directory_locked_error_refers_to_the_manual(stock):
    with pytest.raises(DirectoryLocked, match='a single worker: see "Deploying"'):
        Replicated(Stock, stock.engine.directory)
    assert "\n## Deploying\n" in (ROOT / "docs/replicated.md").read_text()


def test_opening_a_key_value_directory_fails_without_damaging_it(tmp_path, monkeypatch):
    configuration = NativeEngine.configuration

    def after_the_failure(engine):
        wait_until(lambda: engine.state is State.FAILED)
        return configuration(engine)

    with tenure.open(tmp_path, config=STABLE) as store:
        store["a"] = b"1"
    with monkeypatch.context() as patch:
        patch.setattr(NativeEngine, "configuration", after_the_failure)
        stock = Replicated(Stock, tmp_path, config=STABLE)
    with contextlib.closing(stock), pytest.raises(StateDiverged):
        stock.call(Stock.add, "hat")
    with tenure.open(tmp_path, config=STABLE) as store:
        assert store["a"] == b"1"


TYPED = """
from typing import assert_type
from tenure.replicated import Replicated, command

class Stock:
    @command
    def take(self, article: str, n: int) -> int: return n

class Other:
    @command
    def take(self) -> None: ...

async def use(stock: Replicated[Stock]) -> None:
    assert_type(Replicated(Stock, "data"), Replicated[Stock])
    assert_type(stock.call(Stock.take, "hat", n=1), int)
    assert_type(await stock.with_timeout(1).aio.call(Stock.take, "hat", 1), int)
    assert_type(stock.read(lambda state: state.take("hat", 0)), int)
    stock.call(Stock.take, "hat", "one")  # wrong
    stock.call(Stock.take, "hat")  # wrong
    await stock.aio.call(Stock.take, 1, 1)  # wrong
    stock.call(Other.take)  # wrong
"""


@pytest.mark.uninstrumented
def test_mypy_checks_the_arguments_and_the_result(tmp_path):
    pytest.importorskip("mypy")
    (tmp_path / "typed.py").write_text(TYPED)
    package = [ROOT / "src/tenure/replicated" / f"{name}.py" for name in ("__init__", "_commands", "_replicated")]
    command = [sys.executable, "-m", "mypy", "--follow-imports=skip", "--output=json", "typed.py", *package]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    found = {error["line"] for error in map(json.loads, printed.splitlines()) if error["file"] == "typed.py"}
    assert found == {number for number, line in enumerate(TYPED.splitlines(), 1) if line.endswith("# wrong")}
