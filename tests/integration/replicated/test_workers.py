"""The manual's recipe for several workers."""

import contextlib
import importlib
import operator
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import wait_until
from tests.integration.docs.documents import parsed

from tenure.errors import InvalidArgument

LEFT = operator.attrgetter("left")


@pytest.fixture
def recipe(tmp_path, monkeypatch):
    (tmp_path / "inventory.py").write_text(parsed("docs/replicated.md")[0].text.partition("with Replicated")[0])
    (tmp_path / "stock_service.py").write_text(parsed("docs/replicated.md", "Deploying")[0].text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("stock_service")
    del sys.modules["stock_service"], sys.modules["inventory"]


@contextlib.contextmanager
def service(recipe):
    def answers():
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError):
            return recipe.ask("read", LEFT) is not None

    with subprocess.Popen([sys.executable, "stock_service.py"]) as process:
        try:
            wait_until(answers)
            yield process
        finally:
            process.kill()


def test_workers_share_the_object_and_survive_a_restart_of_the_service(recipe):
    with service(recipe), ThreadPoolExecutor(4) as workers:
        counts = workers.map(lambda _: recipe.ask("call", recipe.Stock.add, "hat", 1), range(20))
        assert sorted(counts) == list(range(1, 21))
        with pytest.raises(ValueError, match="not enough of hat"):
            recipe.ask("call", recipe.Stock.take, "hat", 21)
        with pytest.raises(InvalidArgument):
            recipe.ask("call", recipe.Stock.take)
    with pytest.raises(ConnectionRefusedError):
        recipe.ask("read", LEFT)
    with service(recipe) as process:
        assert recipe.ask("read", LEFT) == {"hat": 20}
        process.terminate()
        assert process.wait() == 0
    with pytest.raises(FileNotFoundError):
        recipe.ask("read", LEFT)
