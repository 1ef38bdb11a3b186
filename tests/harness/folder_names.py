"""Finds name clashes and dependencies among the files included in one extension module."""

import builtins
import functools
from collections import defaultdict
from pathlib import Path

from tests.harness.compiled_sources import SOURCES, module_name, original_of, parts_of
from tests.harness.cython_names import defined_names, imports, used_names


@functools.cache
def origin(module: str, name: str, root: Path) -> str:
    """Return where an imported name is defined, following re-exports."""
    source = root.joinpath(*original_of(module).split(".")).with_suffix(".pyx")
    files = list(filter(Path.exists, (source.with_suffix(".pxd"), source, *parts_of(source))))
    for path in files:
        if name in defined_names(path):
            return f"{module_name(path, root)}.{name}"
    for path in files:
        if name in imports(path):
            return origin(*imports(path)[name], root)
    return f"{module}.{name}"


def clashes(source: Path, root: Path = SOURCES) -> list[str]:
    """Describe each name with conflicting definitions in this module. Cython would silently pick one."""
    files: dict[str, dict[str, str]] = defaultdict(dict)  # name -> definition -> a file that binds it
    for path in parts_of(source):
        file = str(path.relative_to(root))
        for name in defined_names(path):
            files[name].setdefault(f"{module_name(path, root)}.{name}", file)
        for name, (module, there) in imports(path).items():
            files[name].setdefault(origin(module, there, root), file)
    for name in files.keys() & vars(builtins):
        files[name]["builtins"] = "Python's builtins"
    if "*" in files:
        return [f"`import *` hides the names of {' and '.join(files['*'].values())}"]
    return sorted(
        f"`{name}` means different things in {' and '.join(meanings.values())}"
        for name, meanings in files.items()
        if len(meanings) > 1
    )


def needs_among(parts: list[Path]) -> dict[Path, set[Path]]:
    """Map each file to the files that define the names it uses. A prototype counts as a definition."""
    homes = {name: path for path in reversed(parts) for name in defined_names(path)}
    return {
        path: {homes[name] for name in used_names(path) & homes.keys() if homes[name].stem != path.stem}
        for path in parts
    }
