"""The keeper process must import quickly, because calls block while it starts."""

import subprocess
import sys


def test_the_keeper_starts_without_slow_imports():
    program = "import sys, tenure._shared.keeper; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", program], check=True, capture_output=True, text=True).stdout.split()
    assert not {"asyncio", "ssl", "tenure._keyvalue"} & set(modules)
