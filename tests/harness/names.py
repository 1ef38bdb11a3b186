"""Gives a test its own host names, through a private hosts file; see `names.c`.

That library must be loaded before the process starts. So pytest runs a test marked with `own_names` again in a separate
process. There, `Names` sets the addresses of each name. Child processes inherit the names.
"""

import os
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest
from tests.harness.preloading import preload

HOSTS = "OWN_HOSTS_FILE"  # no TENURE_ prefix: tenure warns about unknown variables, and tests unset them


class Names:
    """The hosts file of this test, and a folder for its other files."""

    def __init__(self, path: Path) -> None:
        self.folder = path.parent
        self._path = path
        self._known: dict[str, tuple[str, ...]] = {}

    def set(self, addresses: Mapping[str, str | tuple[str, ...] | None]) -> None:
        """Set the addresses of each name. None removes the name."""
        for name, found in addresses.items():
            self._known[name] = (found,) if isinstance(found, str) else found or ()
        lines = [f"{address} {name}\n" for name, known in self._known.items() for address in known]
        fresh = self._path.with_suffix(".new")
        fresh.write_text("".join(lines))
        fresh.replace(self._path)

    def environment(self) -> dict[str, str]:
        """The environment variables that make a process resolve these host names."""
        return preload("names", self.folder) | {HOSTS: str(self._path)}


def own_names(test: Callable[[Names], None]) -> Callable[[pytest.FixtureRequest, Path], None]:
    """Run `test` in a separate process with its own host names."""

    def run(request: pytest.FixtureRequest, tmp_path: Path) -> None:
        if HOSTS in os.environ:
            test(Names(Path(os.environ[HOSTS])))
            return
        found = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:randomly", request.node.nodeid],
            cwd=request.config.rootpath,
            env=os.environ | Names(tmp_path / "hosts").environment(),
            capture_output=True,
            text=True,
            check=False,
        )
        assert found.returncode == 0, found.stdout + found.stderr

    run.__name__, run.__doc__ = test.__name__, test.__doc__
    return run
