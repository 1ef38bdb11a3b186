"""The source distribution builds, and the wheel contains only the modules and their stubs."""

import ast
import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from importlib import metadata
from pathlib import Path, PurePosixPath

import pytest
from tests.harness.compiled_sources import PACKAGES, ROOT, SOURCES, compiled_modules, imported_names, parts_of
from tests.harness.waiting import HANG_S

DEVELOPMENT = PACKAGES / "tenure" / "_dev"


def shipped(pattern):
    """Return the package's matching files, excluding the test-only parts of `_dev`."""
    for_the_simulator = {
        DEVELOPMENT / "__init__.py",
        DEVELOPMENT / "proof/raft/__init__.py",
        *(path for path in DEVELOPMENT.glob("proof/*") if not path.name.startswith("model_")),
    }
    return [path for path in PACKAGES.rglob(pattern) if DEVELOPMENT not in path.parents or path in for_the_simulator]


def imported_by_python(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (name.name for name in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{name.name}" for name in node.names)


def modules_of_the_product():
    """Return the compiled modules that the Python code imports, directly or indirectly."""
    every = compiled_modules()
    waiting = [name for path in shipped("*.py") for name in imported_by_python(path) if name in every]
    found = set()
    while waiting:
        module = waiting.pop()
        if module in found:
            continue
        found.add(module)
        for path in (every[module], every[module].with_suffix(".pxd"), *parts_of(every[module])):
            for name in imported_names(path) if path.exists() else ():
                if module.startswith("tenure._dev.proof.raft."):
                    name = name.replace("tenure._raft.", "tenure._dev.proof.raft.")
                waiting.extend({name, name.rpartition(".")[0]} & every.keys())
    return found


def test_wheel_contains_modules_and_stubs_but_no_cython_sources_or_test_code(distributions):
    _, wheel = distributions
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
        libraries = {name.partition(".")[0]: archive.read(name) for name in names if name.endswith(".so")}
    expected = {name.replace(".", "/") for name in modules_of_the_product()}
    assert libraries.keys() == expected, "`is_for_tests` in setup.py says what a wheel leaves out"
    assert [name for name, content in libraries.items() if b".debug_info" in content or b".symtab" in content] == []
    assert names >= {str(path.relative_to(PACKAGES)) for path in shipped("*.pyi")}
    assert {name for name in names if name.startswith("tenure/_dev/") and name.endswith(".pyi")} == {
        str(path.relative_to(PACKAGES)) for path in shipped("*.pyi") if DEVELOPMENT in path.parents
    }
    assert "tenure/py.typed" in names
    assert names >= {str(path.relative_to(PACKAGES)) for path in (PACKAGES / "tenure/admin/static").iterdir()}
    assert {PurePosixPath(name).suffix for name in names} & {".pyx", ".cpp", ".c"} == set()
    # Only the public C API's headers are shipped.
    assert {name for name in names if name.endswith((".pxd", ".hpp"))} <= {"tenure/capi.pxd", "tenure/capi.hpp"}
    python_sources = {str(path.relative_to(PACKAGES)) for path in shipped("*.py")}
    assert {name for name in names if name.endswith(".py")} == python_sources
    assert any(name.endswith("licenses/LICENSE") for name in names)


def test_sdist_contains_the_files_needed_to_build_and_test(distributions):
    sdist, _ = distributions
    with tarfile.open(sdist) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert names >= {"setup.py", "pyproject.toml", "LICENSE", "README.md", "tests/conftest.py", "src/tenure/py.typed"}
    assert names >= {str(path.relative_to(ROOT)) for path in SOURCES.rglob("*.[ph][yxp][xdp]")}
    drivers = {str(path.relative_to(ROOT)) for top in ("tests", "benchmarks") for path in (ROOT / top).rglob("*.cpp")}
    assert {name for name in names if name.endswith((".so", ".cpp", ".pyc")) or name.startswith("build/")} == drivers


def test_pypi_description_is_the_readme_without_relative_links(distributions):
    with zipfile.ZipFile(distributions[1]) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
        headers, _, page = archive.read(name).decode().partition("\n\n")
    assert "Description-Content-Type: text/markdown" in headers
    assert 'with tenure.open("first") as store:' in page
    assert [target for target in re.findall(r"\]\(([^)]*)\)", page) if not target.startswith("https://")] == []
    assert "pip install 'tenure[cli]'" in page
    assert "pip install '." not in page
    assert "that picture, `docs/images/reads.png`" in page


def test_wheel_imports_in_a_clean_environment(installed_python, tmp_path):
    modules = ", ".join(sorted(modules_of_the_product()))
    program = f"import tenure, {modules}; print(tenure.__version__, tenure.__file__)"
    result = subprocess.run(
        [str(installed_python), "-I", "-W", "error", "-c", program],
        cwd=tmp_path, check=True, capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    version, path = result.stdout.split()
    assert version[0].isdigit()
    assert str(installed_python.parent.parent) in path


def requirements(*names):
    """Return the named installed distributions and their dependencies."""
    found = {}
    waiting = list(names)
    while waiting:
        name = waiting.pop()
        if name in found:
            continue
        found[name] = metadata.distribution(name)
        # Skip requirements with markers, which are for extras or other platforms.
        waiting += [re.match(r"[\w.-]+", line)[0] for line in found[name].requires or () if ";" not in line]
    return found.values()


@pytest.fixture
def installed_command(distributions, tmp_path):
    """The `tenure` command in a new virtual environment, with the `cli` dependencies linked from this one."""
    folder = tmp_path / "venv"
    subprocess.run([sys.executable, "-m", "venv", str(folder)], check=True, capture_output=True)
    (site,) = folder.glob("lib/python*/site-packages")
    for distribution in requirements("click", "rich"):
        for top in {path.parts[0] for path in distribution.files} - {"..", "__pycache__"}:
            (site / top).symlink_to(Path(distribution.locate_file(top)))
    subprocess.run(
        [str(folder / "bin/python"), "-m", "pip", "install", "--quiet", "--no-index", f"{distributions[1]}[cli]"],
        check=True,
        env={name: value for name, value in os.environ.items() if name != "PYTHONPATH"},
        capture_output=True,
        text=True,
    )
    return folder / "bin/tenure"


@pytest.mark.timeout(1800)  # may include building the wheel
def test_the_installed_wheel_runs_the_demo(installed_command, tmp_path):
    done = subprocess.run(
        [str(installed_command), "demo", "--seconds", "8", "--plain"],
        cwd=tmp_path,
        env={name: value for name, value in os.environ.items() if name != "PYTHONPATH"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "stale=0" in [line for line in done.stdout.splitlines() if line.startswith("t=")][-1].split()


ELSEWHERE = """
import multiprocessing, runpy, sys  # before the platform is changed, or they look for its modules
import setuptools, setuptools.command.bdist_wheel
sys.platform = sys.argv.pop(1)
runpy.run_path("setup.py", run_name="__main__")
"""


@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_build_on_unsupported_platform_fails_with_a_one_line_message(platform, tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", ELSEWHERE, platform, "--quiet", "build_ext", "--build-lib", str(tmp_path)],
        cwd=ROOT, check=False, capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    assert done.returncode == 1
    (told,) = done.stderr.splitlines()
    assert told.startswith("The compiled core runs on Linux alone. On macOS and Windows")


def test_build_replaces_the_version_file_atomically(tmp_path):
    """Otherwise a process that starts from the checkout during a build could import an empty file."""
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    version = tmp_path / "src" / "tenure" / "_version.py"
    version.parent.mkdir(parents=True)

    def build(number):
        subprocess.run(
            [sys.executable, "setup.py", "--quiet", "egg_info"],
            cwd=tmp_path, check=True, env={**os.environ, "SETUPTOOLS_SCM_PRETEND_VERSION": number},
        )  # fmt: skip

    build("7.8")
    with version.open() as reader:
        build("7.9")
        assert reader.read() == '__version__ = "7.8"\n'
    assert version.read_text() == '__version__ = "7.9"\n'


@pytest.mark.long
def test_build_works_with_the_forkserver_start_method(tmp_path):
    """forkserver, the default start method, makes workers import the main script."""
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    shutil.copytree(ROOT / "cython", tmp_path / "cython")
    shutil.copytree(ROOT / "src", tmp_path / "src", ignore=shutil.ignore_patterns("*.so", "__pycache__"))
    (tmp_path / "sitecustomize.py").write_text("import multiprocessing as m; m.set_start_method('forkserver')\n")
    variables = {name: value for name, value in os.environ.items() if name != "CYTHON_CACHE_DIR"} | {
        "PYTHONPATH": str(tmp_path), "SETUPTOOLS_SCM_PRETEND_VERSION": "1.0",
        "TENURE_ONLY": "_dev.proof.model_rules,_dev.proof.world", "TENURE_QUICK": "1", "TENURE_JOBS": "2",
    }  # fmt: skip
    done = subprocess.run(
        [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"],
        cwd=tmp_path, check=False, capture_output=True, text=True, timeout=4 * HANG_S, env=variables,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr[-2000:]
    assert len(list((tmp_path / "src").rglob("*.so"))) == 2
