"""tenure imports none of its modules after `open` and declarations, so an in-place upgrade is safe."""

import subprocess
import sys
import textwrap

import pytest

PROGRAM = """
import asyncio, dataclasses, sys, threading
import tenure

late = []

class Upgraded:
    def find_spec(self, name, path=None, target=None):
        if name.startswith("tenure."):
            late.append(name)

@dataclasses.dataclass
class Flags:
    on: bool = False

store = tenure.open(sys.argv[1], shared=sys.argv[2] == "shared")
{declaration}
sys.meta_path.insert(0, Upgraded())
{use}
store.close()
assert late == [], late
"""
CASES = {
    "calls that need no declaration": (
        "",
        """
        store["a"] = b"1"
        store.json["b"] = [store.increment("n")]
        store.run(lambda transaction: transaction.set("c", transaction["a"]))
        with store.lock("lock"), store.semaphore("pool", 2), store.snapshot() as then:
            assert store.limit("caller", 5, per=60).allowed
            watch = store.watch("a", after=then.version)
            store["a"] = b"2"
            assert next(watch).value == b"2"

        async def main():
            async with store.aio.lock("lock"):
                await store.aio.set("a", b"3")
                assert (await store.aio.limit("caller", 5, per=60)).allowed

        asyncio.run(main())
        """,
    ),
    "a schedule": (
        """
        runs = threading.Semaphore(0)
        @store.every(1, name="job")
        def job():
            runs.release()
        """,
        "assert runs.acquire(timeout=120)",
    ),
    "settings": (
        'flags = store.settings("flags/", Flags)',
        """
        store.json["flags/on"] = True
        assert flags.on
        """,
    ),
    "a cached function": (
        """
        @store.cached(ttl=60, name="double")
        def double(number):
            return 2 * number
        """,
        "assert double(2) == double(2) == 4",
    ),
}


@pytest.mark.parametrize("way", ["own", "shared"])
@pytest.mark.parametrize("case", CASES)
def test_no_tenure_module_is_imported_after_setup(case, way, tmp_path):
    declaration, use = map(textwrap.dedent, CASES[case])
    program = PROGRAM.format(declaration=declaration, use=use)
    ran = subprocess.run([sys.executable, "-c", program, tmp_path, way], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr


def test_features_that_are_not_declared_are_not_imported(tmp_path):
    program = "import sys, tenure; tenure.open(sys.argv[1]).close(); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True).split()
    assert "tenure._keyvalue" in modules
    unwanted = ("tenure._services.schedules", "tenure._services.settings.live", "tenure._services.caching.functions")
    assert [name for name in modules if name.startswith(unwanted)] == []
