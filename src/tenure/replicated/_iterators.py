"""Pickles `itertools` objects, which Python did itself until 3.13, in the form that it used then.

These objects have no attributes, but the garbage collector knows what each refers to. That is the whole state of some
types. The others also hide a position, so they are refused.
"""

import gc
import itertools
import operator
from typing import Any, NoReturn
lazy from collections.abc import Callable, Iterator


def parts_of(iterator: object) -> list[Any]:
    return gc.get_referents(iterator)[1:]  # the first is its type


def reduce_count(counter: Iterator[Any]) -> Any:
    if len(parts := parts_of(counter)) == 2:
        return itertools.count, tuple(parts)
    return itertools.count, (int(repr(counter).removeprefix("count(").removesuffix(")")),)  # a C integer, with step 1


def reduce_repeat(repeated: Iterator[Any]) -> Any:
    times = operator.length_hint(repeated, -1)
    return itertools.repeat, (*parts_of(repeated), *([] if times < 0 else [times]))


def reduce_cycle(cycle: Iterator[Any]) -> Any:
    *source, saved = parts_of(cycle)
    if source:
        return itertools.cycle, tuple(source), (saved, False)
    return itertools.cycle, (list(itertools.islice(cycle, len(saved))),)  # a whole round leaves it where it was


def reduce_chain(chain: itertools.chain[Any]) -> Any:
    return itertools.chain, (), tuple(parts_of(chain)) or None


def refuse(iterator: object) -> NoReturn:
    raise TypeError(
        f"cannot pickle an itertools.{type(iterator).__name__}, because Python hides its position: "
        "store a list of its items instead, or its arguments and the number of items that were used"
    )


REDUCERS: dict[type, Callable[[Any], Any]] = {
    **{kind: refuse for name, kind in vars(itertools).items() if isinstance(kind, type) and name != "__loader__"},
    itertools.chain: reduce_chain,
    itertools.compress: lambda selected: (itertools.compress, tuple(parts_of(selected))),
    itertools.count: reduce_count,
    itertools.cycle: reduce_cycle,
    itertools.filterfalse: lambda filtered: (itertools.filterfalse, tuple(reversed(parts_of(filtered)))),
    itertools.repeat: reduce_repeat,
    itertools.starmap: lambda mapped: (itertools.starmap, tuple(reversed(parts_of(mapped)))),
}
