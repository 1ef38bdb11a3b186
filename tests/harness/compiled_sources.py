"""Reads the sources of the compiled core to find its modules and their dependencies.

`conftest.py` uses it to find modules that are older than their sources. The import contract uses it too. It matches
text with regular expressions, so it sees every `cimport` and quoted include of a project file.
"""

import functools
import importlib.machinery
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SDIST_LOCK = ROOT / "build" / "sdist.lock"  # sdist builds write to the checkout
SOURCES = ROOT / "cython"
PACKAGES = ROOT / "src"

FROM_IMPORT = re.compile(r"^[ \t]*from[ \t]+([\w.]+)[ \t]+(c?)import[ \t]+(\([^)]*\)|[^\n#]+)", re.MULTILINE)
PLAIN_IMPORT = re.compile(r"^[ \t]*(c?)import[ \t]+([\w., \t]+)", re.MULTILINE)
INCLUDE = re.compile(r"""(?:#\s*include|cdef extern from)\s+["'](tenure/[^"']+)["']""")
PART = re.compile(r'^include "([^"]+)"', re.MULTILINE)

# Parts of the host that `setup.py` compiles again under another name, outside `cython/`.
HOST_COPIES = {
    "tenure._dev.proof.evaluator": "tenure._host.requests.evaluator",
    "tenure._dev.forwarding.compiled": "tenure._host.requests.compiled",
}


def original_of(name: str) -> str:
    """Map a dotted name in a copied module to the original name."""
    for copy, original in {"tenure._dev.proof.raft": "tenure._raft", **HOST_COPIES}.items():
        name = name.replace(copy, original)
    return name


def module_name(source: Path, root: Path = SOURCES) -> str:
    return ".".join(source.relative_to(root).with_suffix("").parts)


@functools.cache
def parts_of(source: Path) -> list[Path]:
    """Return a module's included files in order: first from its `.pxd`, then from its `.pyx`."""
    tables = filter(Path.exists, (source.with_suffix(".pxd"), source.with_suffix(".pyx")))
    return [source.with_name(name) for table in tables for name in PART.findall(table.read_text())]


def compiled_modules() -> dict[str, Path]:
    """The main source of every module that `setup.py` builds, proof copies included, by dotted name."""
    parts = {part for source in SOURCES.rglob("compiled.pyx") for part in parts_of(source)}
    sources = {module_name(source): source for source in sorted(SOURCES.rglob("*.pyx"))}
    found = {name: source for name, source in sources.items() if source not in parts}
    copies = {
        f"tenure._dev.proof.raft.{source.stem}": source
        for name, source in found.items()
        if name.startswith(("tenure._raft.", "tenure._dev.raft."))
    }
    return found | copies | {copy: sources[original] for copy, original in HOST_COPIES.items()}


def imported_names(source: Path, *, when_compiled: bool = False) -> Iterator[str]:
    """Yield the tenure names that a source imports or cimports; `from a import b` gives `a.b`.

    With `when_compiled`, yield only cimports, since other imports are resolved at run time.
    """
    text = source.read_text()
    for package, compiled, names in FROM_IMPORT.findall(text):
        if when_compiled and not compiled:
            continue
        if package == "tenure" or package.startswith("tenure."):
            for name in names.strip("()").split(","):
                if words := name.split():
                    yield f"{package}.{words[0]}"
    for compiled, names in PLAIN_IMPORT.findall(text):
        if when_compiled and not compiled:
            continue
        for name in names.split(","):
            if (words := name.split()) and words[0].startswith("tenure."):
                yield words[0]


@functools.cache  # many modules share dependencies
def named_in(source: Path) -> frozenset[Path]:
    """Return the project files that `source` directly cimports or includes."""
    text = source.read_text()
    found = [*(SOURCES / name for name in INCLUDE.findall(text)), *map(source.with_name, PART.findall(text))]
    if source.suffix == ".pyx":
        found.append(source.with_suffix(".pxd"))
    if source.suffix != ".hpp":
        for name in imported_names(source, when_compiled=True):
            # The proof build cimports generated copies outside `cython/`. Their originals are inside it.
            parts = original_of(name).split(".")
            found += (SOURCES.joinpath(*parts[:length]).with_suffix(".pxd") for length in (len(parts), len(parts) - 1))
    return frozenset(filter(Path.exists, set(found)))


def dependencies(source: Path) -> set[Path]:
    """Return `source` and all project files that it transitively depends on."""
    found: set[Path] = set()
    fresh = {source} if source.exists() else set()
    while fresh:
        found |= fresh
        fresh = set().union(*map(named_in, fresh)) - found
    return found


def built_module(name: str, package_folder: Path) -> Path | None:
    """The shared library this interpreter would load for `name`, if there is one."""
    stem = package_folder.parent.joinpath(*name.split("."))
    for suffix in importlib.machinery.EXTENSION_SUFFIXES:
        candidate = stem.with_name(stem.name + suffix)
        if candidate.exists():
            return candidate
    return None


def problem_with(name: str, source: Path, package_folder: Path) -> str | None:
    """Return why the module must be rebuilt (missing or stale), or None if it is up to date."""
    built = built_module(name, package_folder)
    if built is None:
        return f"{name} is not built for this interpreter"
    if package_folder != PACKAGES / "tenure":
        return None  # the mtime of an installed or instrumented copy is meaningless
    built_ns = built.stat().st_mtime_ns
    # Copies of host modules use stubs for their dependencies in other folders.
    inputs = (path for path in dependencies(source) if name not in HOST_COPIES or path.parent == source.parent)
    newer = sorted(str(path.relative_to(ROOT)) for path in inputs if path.stat().st_mtime_ns > built_ns)
    return f"{name} is older than {', '.join(newer)}" if newer else None


def same_version() -> dict[str, str]:
    """Return an environment variable that pins the package version for `setup.py`.

    Otherwise, a build after a commit would change the version in the middle of the test run.
    """
    from tenure import __version__

    return {"SETUPTOOLS_SCM_PRETEND_VERSION": __version__}


def stubbed_modules() -> list[str]:
    """The modules through which Python imports compiled code. Each has a stub."""
    return sorted(module_name(stub, PACKAGES) for stub in PACKAGES.rglob("*.pyi"))


if __name__ == "__main__":
    print(*stubbed_modules())  # for `make lint`, which compares them with their stubs
