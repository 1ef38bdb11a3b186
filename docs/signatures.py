"""Prepares the classes that the reference shows. `mkdocs.yml` loads this file as an extension of griffe."""

import copy
import runpy
from pathlib import Path

import griffe

# Loaded by its path, since the site is built without importing tenure.
REFERENCE = runpy.run_path(str(Path(__file__).parents[1] / "src" / "tenure" / "_docstrings.py"))["REFERENCE"]

# The special methods that say how a program uses an object.
SHOWN = {
    *("__init__", "__new__", "__call__", "__bool__", "__enter__", "__aenter__", "__iter__", "__aiter__"),
    *("__len__", "__contains__", "__getitem__", "__setitem__", "__delitem__"),
}


class Signatures(griffe.Extension):
    """Adds the methods that a stub declares only as overloads, and removes special members that tell a user nothing."""

    def __init__(self) -> None:
        self._classes: list[griffe.Class] = []

    def on_package(self, **_: object) -> None:
        """Turn the reference that ends a docstring into a link. `help()` shows a copy of the details instead."""
        for cls in self._classes:
            for method in cls.members.values():
                docstring = None if method.is_alias else method.docstring
                reference = docstring and REFERENCE.search(docstring.value)
                if reference and (link := self._link_to(*reference.groups())):
                    own = docstring.value[: reference.start()].rstrip()
                    docstring.value = f"{own}\n\nSee {link} for the details."

    def _link_to(self, class_name: str, name: str) -> str | None:
        """Private classes may share the name of the class, so take the one that has the method."""
        if class_name == "KeyValue":  # its calls are listed only under `Store`
            return f"[`Store.{name}`][tenure.Store.{name}]"
        methods = [cls.all_members.get(name) for cls in self._classes if cls.name == class_name]
        return next((f"[`{class_name}.{name}`][{one.canonical_path}]" for one in methods if one is not None), None)

    def on_class_members(self, *, cls: griffe.Class, **_: object) -> None:
        """Change a class once griffe has read its body."""
        self._classes.append(cls)
        for name, overloads in cls.overloads.items():
            if overloads and name not in cls.members:
                method = copy.copy(overloads[-1])
                method.overloads = overloads
                method.docstring = overloads[0].docstring
                cls.set_member(name, method)
        for name, member in list(cls.members.items()):
            if member.is_special and not (name in SHOWN and member.is_function):
                cls.del_member(name)
