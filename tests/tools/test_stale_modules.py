"""`conftest.py` aborts the test run if compiled modules are stale, and prints the rebuild command."""

import importlib.machinery
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import compiled_sources
from tests.harness.compiled_sources import ROOT, built_module, compiled_modules, dependencies, problem_with


@pytest.fixture
def tree(tmp_path, monkeypatch):
    """A source root and a package with one built module, which includes `word.pyx`."""
    monkeypatch.setattr(compiled_sources, "ROOT", tmp_path)
    monkeypatch.setattr(compiled_sources, "SOURCES", tmp_path / "cython")
    monkeypatch.setattr(compiled_sources, "PACKAGES", tmp_path / "src")
    sources = tmp_path / "cython" / "tenure" / "_core"
    sources.mkdir(parents=True)
    (sources / "compiled.pyx").write_text('include "word.pyx"\n')
    (sources / "compiled.pxd").write_text('include "word.pxd"\n')
    (sources / "word.pyx").write_text("from tenure._core.clock cimport clock_now_ns\n")
    (sources / "word.pxd").write_text('cdef extern from "tenure/_core/word.hpp" nogil:\n    pass\n')
    (sources / "word.hpp").write_text('#include "tenure/_core/bits.hpp"\n')
    (sources / "bits.hpp").write_text("")
    (sources / "clock.pxd").write_text("")
    (sources / "other.pxd").write_text("")
    library = built_module_path(tmp_path)
    library.parent.mkdir(parents=True)
    library.touch()
    for path in sources.iterdir():
        os.utime(path, (1000, 1000))
    os.utime(library, (2000, 2000))
    return tmp_path


def built_module_path(root: Path) -> Path:
    return root / "src" / "tenure" / "_core" / ("compiled" + importlib.machinery.EXTENSION_SUFFIXES[0])


def problem(root: Path):
    return problem_with("tenure._core.compiled", root / "cython/tenure/_core/compiled.pyx", root / "src/tenure")


def test_module_newer_than_its_sources_is_up_to_date(tree):
    assert problem(tree) is None


@pytest.mark.parametrize(
    "name", ["compiled.pyx", "compiled.pxd", "word.pyx", "word.pxd", "word.hpp", "bits.hpp", "clock.pxd"]
)
def test_a_touched_source_makes_its_module_stale(tree, name):
    os.utime(tree / "cython/tenure/_core" / name, (3000, 3000))
    assert problem(tree) == f"tenure._core.compiled is older than cython/tenure/_core/{name}"


def test_unrelated_source_does_not_make_a_module_stale(tree):
    os.utime(tree / "cython/tenure/_core/other.pxd", (3000, 3000))
    assert problem(tree) is None


def test_missing_module_is_reported(tree):
    built_module_path(tree).unlink()
    assert problem(tree) == "tenure._core.compiled is not built for this interpreter"


def test_pytest_aborts_with_a_build_hint_if_a_module_is_missing(tmp_path):
    package = tmp_path / "tenure"
    package.mkdir()
    (package / "__init__.py").write_text("")
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:tenure"],
        cwd=ROOT,
        check=False,
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert result.returncode == 3
    assert "tenure._core.compiled is not built for this interpreter" in result.stdout + result.stderr
    assert "make build" in result.stdout + result.stderr


def test_core_dependencies_cover_included_files_and_headers():
    source = compiled_modules()["tenure._core.compiled"]
    assert {path.name for path in dependencies(source)} >= {"lease.pyx", "lease.pxd", "lease.hpp", "clock.pxd"}


def test_built_module_path_matches_the_imported_module():
    import tenure._core.compiled as core

    folder = Path(core.__file__).parent.parent
    assert built_module("tenure._core.compiled", folder) == Path(core.__file__)
