"""A pool whose workers import a module-level `open` again is told about the `__main__` guard."""

import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

PROGRAM = """
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
import tenure
from tenure.replicated import Replicated, command

class Shop:
    @command
    def sell(self): ...

store = {opening}
if __name__ == "__main__":
    with store, ProcessPoolExecutor(1, multiprocessing.get_context({method!r})) as pool:
        pool.submit(abs, 1).result()
"""


@pytest.mark.parametrize(
    ("method", "opening"),
    [
        ("forkserver", "tenure.open('data')"),
        ("spawn", "Replicated(Shop, 'data', cluster='shop', members={1: '127.0.0.1:0'})"),
    ],
    ids=["a store under forkserver", "a class under spawn"],
)
def test_locked_directory_names_the_pool_and_the_main_guard(tmp_path, method, opening):
    (tmp_path / "main.py").write_text(PROGRAM.format(opening=opening, method=method))
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=tmp_path, capture_output=True, text=True, timeout=2 * HANG_S, check=False
    )
    assert 'imports the main module again: open the directory under `if __name__ == "__main__":`' in done.stderr
