"""Completes the docstrings of methods that mirror another method, such as the asyncio variants.

Such a docstring has its own summary, which editors show, and ends with "See `Class.method`." For `help()`, that
sentence is replaced with everything after the first paragraph of the other docstring. In the manual,
`docs/signatures.py` turns it into a link. The methods are not wrapped, so calls are no slower.
"""

import inspect
import re

REFERENCE = re.compile(r"See\s+`(\w+)\.(\w+)`\.\s*\Z")


def expand_reference(docstring: str, original: str) -> str:
    """Return `docstring` with its closing "See ..." sentence replaced by the body of the docstring `original`."""
    own = REFERENCE.sub("", inspect.cleandoc(docstring)).rstrip()
    details = inspect.cleandoc(original).partition("\n\n")[2]
    return f"{own}\n\n{details}".rstrip()


def complete_docstrings(target: type, *originals: type) -> None:
    """Complete the method docstrings of `target` and its bases that refer to a class in `originals`."""
    classes = {original.__name__: original for original in originals}
    for owner in target.__mro__:
        for method in filter(inspect.isfunction, vars(owner).values()):
            docstring = method.__doc__ or ""  # `python -OO` removes docstrings
            if (reference := REFERENCE.search(docstring)) and reference[1] in classes:
                method.__doc__ = expand_reference(docstring, getattr(classes[reference[1]], reference[2]).__doc__ or "")
