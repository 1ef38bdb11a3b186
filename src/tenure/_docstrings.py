"""Completes the docstrings of calls that repeat another call, such as those for asyncio.

Such a docstring says what the call does, which editors show, and ends with "See `Class.method`." For `help()`, that
sentence is replaced by the other docstring's details: all but its first paragraph. For the site, `docs/signatures.py`
makes it a link. Only docstrings change, so no call becomes slower.
"""

from __future__ import annotations

import inspect
import re

__all__ = ["REFERENCE", "complete_docstrings"]

REFERENCE = re.compile(r"See\s+`(\w+)\.(\w+)`\.\s*\Z")


def completed(docstring: str, original: str) -> str:
    """Return `docstring` with the details of `original` in place of the reference to it."""
    own = REFERENCE.sub("", inspect.cleandoc(docstring)).rstrip()
    details = inspect.cleandoc(original).partition("\n\n")[2]
    return f"{own}\n\n{details}".rstrip()


def complete_docstrings(target: type, *originals: type) -> None:
    """Complete those methods of `target` and its bases that refer to one of the classes `originals`."""
    classes = {original.__name__: original for original in originals}
    for owner in target.__mro__:
        for method in filter(inspect.isfunction, vars(owner).values()):
            docstring = method.__doc__ or ""  # `python -OO` removes docstrings
            if (reference := REFERENCE.search(docstring)) and reference[1] in classes:
                method.__doc__ = completed(docstring, getattr(classes[reference[1]], reference[2]).__doc__ or "")
