"""Enforces layering in the compiled core, which import-linter cannot check."""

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

# Each package may import only those listed after it.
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

# The same rule for the folders within a package; "" is the package's top level.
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
        return used not in {"errors", "_process"}  # needed to raise errors and to register descriptors
    return COMPILED_ORDER.index(used) < COMPILED_ORDER.index(user)


def violations(user: str, names) -> list[str]:
    return [name for name in names if upward(user, package_of(name))]


def test_compiled_sources_import_only_lower_layers():
    found = {str(path): violations(package_of(module_name(path)), imported_names(path)) for path in SOURCE_FILES}
    assert {path: names for path, names in found.items() if names} == {}


@pytest.mark.parametrize(("package", "order"), FOLDER_ORDERS.items(), ids=FOLDER_ORDERS)
def test_folders_within_a_package_import_only_lower_layers(package, order):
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


def test_cimports_resolve_without_an_installed_tenure():
    """`from package cimport module` resolves through the installed package, so it would break clean builds."""
    assert {str(path): names for path in SOURCE_FILES if (names := cimported_without_declarations(path))} == {}


def test_every_compiled_package_is_assigned_a_layer():
    assert {package_of(module_name(path)) for path in SOURCE_FILES} <= set(COMPILED_ORDER)


def test_cython_directory_does_not_shadow_the_cython_package():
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
def test_layering_check_detects_every_form_of_upward_import(tmp_path, line):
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
