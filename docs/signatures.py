"""Prepares the classes that the reference shows. `mkdocs.yml` loads this file as an extension of griffe."""

import copy

import griffe

# The special methods that say how a program uses an object.
SHOWN = {
    *("__init__", "__new__", "__call__", "__bool__", "__enter__", "__aenter__", "__iter__", "__aiter__"),
    *("__len__", "__contains__", "__getitem__", "__setitem__", "__delitem__"),
}


class Signatures(griffe.Extension):
    """Adds the methods that a stub declares only as overloads, and removes special members that tell a user nothing."""

    def on_class_members(self, *, cls: griffe.Class, **_: object) -> None:
        """Change a class once griffe has read its body."""
        for name, overloads in cls.overloads.items():
            if overloads and name not in cls.members:
                method = copy.copy(overloads[-1])
                method.overloads = overloads
                cls.set_member(name, method)
        for name, member in list(cls.members.items()):
            if member.is_special and not (name in SHOWN and member.is_function):
                cls.del_member(name)
