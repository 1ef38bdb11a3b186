"""Imports point down the layers in the compiled core too, which the import linter cannot see."""

from __future__ import annotations

import pytest
from tests.circles import python_imports
from tests.harness.compiled_sources import (
    FROM_IMPORT,
    PACKAGES,
    SOURCES,
    imported_names,
    module_name,
    named_in,
    original_of,
)

# Each may use those after it. `_bench` and `_dev` measure and test the others, which do not know of them.
COMPILED_ORDER = (
    "_bench",
    "_dev",
    "capi",
    "_dynamodb",
    "_redis",
    "_host",
    "_store",
    "_net",
    "_storage",
    "_raft",
    "_core",
)

# The same for the folders of a package; "" is its top.
FOLDER_ORDERS = {
    "_store": ("reads", "", "views", "state", "tree"),
    "_host": ("python", "attached", "", "peers", "requests", "group", "snapshots", "machines", "state", "workers"),
    "_redis/connections": ("", "local", "requests", "routing", "pushes", "diagnostics", "state"),
}

SOURCE_FILES = sorted(path for path in SOURCES.rglob("*") if path.suffix in {".pyx", ".pxd", ".pxi"})


def package_of(name: str) -> str:
    """`tenure._raft.node` -> `_raft`."""
    return name.split(".")[1]


def upward(user: str, used: str) -> bool:
    """Whether the package `used` is above `user`, or is outside the compiled core."""
    if used not in COMPILED_ORDER:
        return used not in {"errors", "_process"}  # the edge raises from one, and tells the other of its descriptors
    return COMPILED_ORDER.index(used) < COMPILED_ORDER.index(user)


def violations(user: str, names) -> list[str]:
    return [name for name in names if upward(user, package_of(name))]


def test_a_compiled_source_uses_only_what_stands_below_it():
    found = {str(path): violations(package_of(module_name(path)), imported_names(path)) for path in SOURCE_FILES}
    assert {path: names for path, names in found.items() if names} == {}


@pytest.mark.parametrize(("package", "order"), FOLDER_ORDERS.items(), ids=FOLDER_ORDERS)
def test_no_import_points_up_among_the_folders_of_a_package(package, order):
    top, prefix = SOURCES / "tenure" / package, f"tenure.{package.replace('/', '.')}."

    def layer(name: str) -> int:
        folder = name.removeprefix(prefix).split(".")[0]
        return order.index(folder if folder in order else "")

    arrows = {
        (module_name(path), used)
        for path in top.rglob("*.[ph]*")
        for used in (*imported_names(path), *map(module_name, named_in(path)))
        if used.startswith(prefix)
    }
    assert {path.name for path in top.iterdir() if path.is_dir()} == set(order) - {""}
    assert len(arrows) > 100
    assert [(user, used) for user, used in arrows if layer(used) < layer(user)] == []


def cimported_without_declarations(path) -> list[str]:
    named = [package for package, compiled, _ in FROM_IMPORT.findall(path.read_text()) if compiled]
    ours = {original_of(package) for package in named if package.startswith("tenure")}
    return [name for name in sorted(ours) if not (SOURCES / name.replace(".", "/")).with_suffix(".pxd").exists()]


def test_what_is_cimported_is_found_where_no_tenure_is_installed():
    """`from package cimport module` finds the module by the installed package: no wheel could be built elsewhere."""
    assert {str(path): names for path in SOURCE_FILES if (names := cimported_without_declarations(path))} == {}


def test_every_compiled_package_has_its_place_in_the_order():
    assert {package_of(module_name(path)) for path in SOURCE_FILES} <= set(COMPILED_ORDER)


def test_the_source_root_never_shadows_the_compiler():
    assert not list(SOURCES.glob("__init__.*"))


@pytest.mark.parametrize(
    "line",
    [
        "from tenure._raft.node cimport Node",
        "from tenure._raft cimport node",
        "cimport tenure._raft.node",
        "    import tenure._raft.node as raft",
        "from tenure._raft.node cimport (\n    Node,\n    Ready,\n)",
        "from tenure.engine import Engine",
        "from tenure import engine",
    ],
)
def test_the_contract_sees_an_arrow_that_points_up(tmp_path, line):
    source = tmp_path / "clock.pyx"
    source.write_text(f'"""A module."""\n\n{line}\nfrom tenure._core.lease cimport Lease\n')
    assert violations("_core", imported_names(source))


def test_only_the_simulator_imports_development_code():
    users = {
        str(path.relative_to(PACKAGES / "tenure"))
        for path in (PACKAGES / "tenure").rglob("*.py*")
        if path.suffix in {".py", ".pyi"}
        if any(name.startswith("tenure._dev") for name in python_imports(path))
    }
    assert {user for user in users if not user.startswith(("sim/", "_dev/"))} == set()
