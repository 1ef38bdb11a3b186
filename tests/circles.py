"""Finds import cycles among compiled files (`cimport`, their own `.pxd`) and Python modules.

`make lint` runs this check. All imports count, including function-level and typing-only ones, and calls of
`import_module` or `__import__` with a literal name. Files included in the same module have no imports between them, so
their dependencies are derived from the names they use and define.
"""

import ast
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from tests.harness.compiled_sources import PACKAGES, SOURCES, imported_names, module_name, parts_of
from tests.harness.folder_names import needs_among

IMPORT_FUNCTIONS = {"import_module", "__import__"}


def python_name(path: Path, root: Path) -> str:
    parts = path.relative_to(root).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def called_name(call: ast.Call) -> str:
    """Return `b` for the calls `b()` and `a.b()`."""
    return getattr(call.func, "attr", None) or getattr(call.func, "id", "")


def python_imports(path: Path) -> Iterator[str]:
    """Yield the dotted names imported anywhere in a file; `from a import b` gives `a.b`."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (name.name for name in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield from (f"{node.module}.{name.name}" for name in node.names)
        elif isinstance(node, ast.Call) and called_name(node) in IMPORT_FUNCTIONS:
            names = [*node.args[:1], *(keyword.value for keyword in node.keywords if keyword.arg == "name")]
            yield from (name.value for name in names if isinstance(name, ast.Constant))


def module_of(name: str, modules: Iterable[str]) -> str | None:
    """The module that is named `name` or that defines it."""
    return next((module for module in (name, name.rpartition(".")[0]) if module in modules), None)


def uses(sources: Path = SOURCES, packages: Path = PACKAGES) -> dict[str, set[str]]:
    """Maps each module to the modules that it imports. An included file counts as one, named `MODULE:FILE`."""
    names: dict[str, set[str]] = {}
    labels: dict[Path, str] = {}
    for whole in sources.rglob("compiled.pyx"):
        parts = parts_of(whole)
        labels |= {part: f"{module_name(whole, sources)}:{part.stem}" for part in parts}
        names[module_name(whole, sources)] = {labels[part] for part in parts}
        for part, needed in needs_among(parts).items():
            names.setdefault(labels[part], set()).update(map(labels.get, needed))
    for path in sources.rglob("*.p[yx][xd]"):
        names.setdefault(labels.get(path) or module_name(path, sources), set()).update(imported_names(path))
    for path in packages.rglob("*.py"):
        names.setdefault(python_name(path, packages), set()).update(python_imports(path))
    return {
        module: {used for name in imported if (used := module_of(name, names)) and used != module}
        for module, imported in names.items()
    }


def reached(start: str, graph: Mapping[str, set[str]]) -> set[str]:
    """Every module that `start` imports, directly or indirectly."""
    found: set[str] = set()
    waiting = [start]
    while waiting:
        fresh = graph.get(waiting.pop(), set()) - found
        found |= fresh
        waiting.extend(fresh)
    return found


def circles(graph: Mapping[str, set[str]]) -> set[frozenset[str]]:
    """Return the graph's strongly connected components."""
    reach = {module: reached(module, graph) for module in graph}
    return {
        frozenset(other for other in reach[module] if module in reach[other])
        for module in graph
        if module in reach[module]
    }


if __name__ == "__main__":
    found = circles(uses())
    for circle in sorted(map(sorted, found)):
        print(f"these modules import each other in a circle: {' '.join(circle)}", file=sys.stderr)
    sys.exit(bool(found))
