"""Merges paths into one tree, so that a projection or an update walks an item once.

Adding a path fails if it overlaps an earlier path, or if the two disagree on whether a value is a map or a list.
"""

from tenure.adapters.dynamodb.expressions.lexer import expression_error
lazy from tenure.adapters.dynamodb.expressions.substitutions import ResolvedPath
lazy from tenure.adapters.dynamodb.values import Item, Value

__all__ = ["Branch", "PathTree", "project", "value_at"]


MAX_EXTRA_LOOKUPS = 64


class Branch[T]:
    """A node of the tree. Each path ends in a leaf."""

    __slots__ = ("branches", "leaf")

    def __init__(self) -> None:
        self.branches: dict[str | int, Branch[T]] = {}
        self.leaf: T | None = None


class PathTree[T]:
    """A tree of paths, with a value at the end of each."""

    def __init__(self, which: str) -> None:
        """Create an empty tree. `which` is the parameter name for error messages."""
        self.which = which
        self.root: Branch[T] = Branch()
        self.planted: list[ResolvedPath] = []

    def plant(self, resolved: ResolvedPath, leaf: T) -> None:
        """Add a path.

        Raises:
            ApiError: the path overlaps or conflicts with one that was added earlier.
        """
        branch = self.root
        for depth, part in enumerate(resolved):
            if branch.leaf is not None:
                raise self.overlap_error("overlap", resolved[:depth], resolved)
            if branch.branches and type(part) is not type(next(iter(branch.branches))):
                raise self.overlap_error("conflict", resolved[:depth], resolved)
            branch = branch.branches.setdefault(part, Branch())
        if branch.leaf is not None or branch.branches:
            raise self.overlap_error("overlap", resolved, resolved)
        branch.leaf = leaf
        self.planted.append(resolved)

    def overlap_error(self, how: str, common: ResolvedPath, resolved: ResolvedPath) -> Exception:
        """Build the error for a clash between `resolved` and an earlier path. Both start with `common`."""
        other = next(path for path in self.planted if path[: len(common)] == common)
        return expression_error(
            self.which,
            f"Two document paths {how} with each other; must remove or rewrite one of these paths; "
            f"path one: {format_path(other)}, path two: {format_path(resolved)}",
        )


def format_path(resolved: ResolvedPath) -> str:
    """Format a path for error messages."""
    return "[" + ", ".join(f"[{part}]" if isinstance(part, int) else part for part in resolved) + "]"


def value_at(item: Item, resolved: ResolvedPath) -> Value | None:
    """Return the value at the given path in `item`, or None if there is none."""
    value = item.get(resolved[0])  # type: ignore[arg-type] # a path begins with a name
    for part in resolved[1:]:
        if value is None:
            return None
        if isinstance(part, int):
            elements = value.get("L", ())
            value = elements[part] if part < len(elements) else None
        else:
            value = value.get("M", {}).get(part)
    return value


def project[T](item: Item, branch: Branch[T]) -> Item:
    """Return the parts of an item that the paths select, preserving their nesting. Missing parts are left out."""
    chosen: Item = {}
    branches = branch.branches
    # AttributesToGet can be arbitrarily long. If the item has far fewer attributes, iterate over the item instead.
    if len(branches) > len(item) + MAX_EXTRA_LOOKUPS:
        branches = {name: branches[name] for name in item if name in branches}
    for name, inner in branches.items():
        value = item.get(name)  # type: ignore[arg-type]
        picked = None if value is None else project_value(value, inner)
        if picked is not None:
            chosen[name] = picked  # type: ignore[index]
    return chosen


def project_value[T](value: Value, branch: Branch[T]) -> Value | None:
    """Apply a projection to one value. Elements selected from a list keep their order, without gaps."""
    if branch.leaf is not None:
        return value
    if "M" in value:
        inner = project(value["M"], branch)
        return {"M": inner} if inner else None
    elements = value.get("L", ())
    picked = []
    for index in sorted(index for index in branch.branches if isinstance(index, int) and index < len(elements)):
        element = project_value(elements[index], branch.branches[index])
        if element is not None:
            picked.append(element)
    return {"L": picked} if picked else None
