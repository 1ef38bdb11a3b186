"""Compares two descriptions of the public API, and lists what was removed or made stricter.

Additions, such as new names, optional arguments or wider ranges, never count as breaking.
"""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import griffe
from tests.surface.python_names import WAYS

Facts = Mapping[str, Any]


def expanded(names: Mapping[str, str], others: Mapping[str, str]) -> dict[str, str]:
    """Expand each `= PATH` alias into its target and members, unless `others` has the same alias."""
    found = dict(names)
    parents = {name.rpartition(".")[0] for name in (*names, *others)}  # a class that later became an alias has members
    for name, what in names.items():
        if what.startswith("= ") and (what != others.get(name) or name in parents):
            home = what[2:]
            below = {f"{name}{path[len(home) :]}": one for path, one in names.items() if path.startswith(f"{home}.")}
            found |= below | {name: names[home]}
    return found


def signature(written: str) -> griffe.Module:
    return griffe.visit("tenure", Path("tenure.py"), f"def call{written}: ...")


def kinds(annotation: object) -> set[str]:
    """The alternatives of a union such as `bytes | None`."""
    return {kind.strip() for kind in str(annotation).split("|")}


def stricter_call(old: str, new: str) -> Iterator[str]:
    """Compare two signatures. For other things, check only that they can still be called, read or constructed."""
    if not (old.startswith("(") and new.startswith("(")):
        if old[:5] != new[:5]:
            yield f"was {old}, is {new}"
        return
    for way in old.split(WAYS):
        yield from min((list(stricter_signature(way, other)) for other in new.split(WAYS)), key=len)


def stricter_signature(old: str, new: str) -> Iterator[str]:
    before, after = signature(old), signature(new)
    for found in griffe.find_breaking_changes(before, after):
        argument = found.old_value or found.new_value
        yield f"{getattr(argument, 'name', 'result')}: {found.kind.value.lower()}"
    wanted = {one.name: kinds(one.annotation) for one in after["call"].parameters}
    for one in before["call"].parameters:
        if wanted.get(one.name, set()) < kinds(one.annotation) and one.name in wanted:
            yield f"{one.name}: takes {one.annotation} no longer"
    if kinds(before["call"].returns) < kinds(after["call"].returns):
        yield f"result: may be {after['call'].returns}"


def fewer_words(old: str, new: str) -> Iterator[str]:
    """Report each word of `old` that is missing from `new`."""
    yield from (f"no longer {word}" for word in old.split() if word not in new.split())


def stricter_arity(old: int, new: int) -> Iterator[str]:
    """Compare Redis arities: an exact argument count or, if negative, a minimum."""
    if new > 0 or -new > abs(old):
        yield f"took {old} words, takes {new}"


def stricter_option(old: Facts, new: Facts) -> Iterator[str]:
    if new.get("required") and not old.get("required"):
        yield "is now needed"
    if not set(old.get("choices", ())) <= set(new.get("choices", old.get("choices", ()))):
        yield f"chose among {old['choices']}, now {new['choices']}"
    lowest, highest = new.get("min"), new.get("max")
    if lowest is not None and (old.get("min") is None or old["min"] < lowest):
        yield f"may not be below {lowest}"
    if highest is not None and (old.get("max") is None or old["max"] > highest):
        yield f"may not be above {highest}"
    for fact in ("default", "flag", "variable"):
        if old.get(fact) != new.get(fact):
            yield f"{fact} was {old.get(fact)}, is {new.get(fact)}"
    if old.get("multiple") and not new.get("multiple"):
        yield "may be said only once"


def other_value(old: str, new: str) -> Iterator[str]:
    """Compare the types of a JSON field. A field that was null when recorded may have any type."""
    if "null" not in (old, new):
        yield f"was {old}, is {new}"


def missing_members(old: str, new: str) -> Iterator[str]:
    """Compare the members of a request. `!` marks the required ones."""
    before, after = old.split(), new.split()
    known = {member.rstrip("!") for member in after}
    yield from (f"no member {member}" for member in before if member.rstrip("!") not in known)
    yield from (f"needs {member}" for member in after if member.endswith("!") and member not in before)


def changed(old: str, new: str) -> Iterator[str]:
    yield f"was {old}, is {new}"


RULES: dict[str, Callable[[Any, Any], Iterator[str]]] = {
    "python": stricter_call,
    "errors": fewer_words,
    "settings": fewer_words,
    "settings_of_files": changed,
    "commands": stricter_option,
    "json": other_value,
    "metrics": fewer_words,
    "info": changed,
    "redis_commands": stricter_arity,
    "dynamodb_operations": missing_members,
    "c_interface": changed,
}


def breaks(old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[str]:
    """Yield a message for each breaking change from `old` to `new`."""
    for section, before in old.items():
        after = new[section]
        if section == "python":
            before, after = expanded(before, after), expanded(after, before)
        for name, what in before.items():
            whole = name.rpartition(".")[0]
            if name not in after:
                if whole in after or whole not in before:  # if the parent was removed, report only the parent
                    yield f"{section} {name}: gone"
            elif what != after[name]:
                yield from (f"{section} {name}: {problem}" for problem in RULES[section](what, after[name]))
