"""Records how Python 3.11 pickled `itertools` objects: `python3.11 tests/unit/replicated/record_iterators.py`.

Each is pickled after several numbers of steps. `test_iterators.py` continues them, and compares with unpickled ones.
"""

from __future__ import annotations

import contextlib
import decimal
import fractions
import functools
import gzip
import itertools
import operator
import pickle
from pathlib import Path

RECORDING = Path(__file__).with_name("iterators_of_python_3.11.pickle.gz")
STEPS = (0, 1, 2, 3, 4, 7, 60)
IS_SMALL = functools.partial(operator.gt, 3)
NUMBERS = [1, 2, 2, 5, 1, 1, 7, 2]


def tee_with_a_lead():
    ahead, behind = itertools.tee(itertools.count())
    list(itertools.islice(ahead, 70))
    return zip(ahead, behind, strict=False)


def group_with_its_parent():
    groups = itertools.groupby("aaaaabbc")
    return itertools.chain(next(groups)[1], map(operator.itemgetter(0), groups))


# The types whose state can be read, so that objects which are created today can be stored too.
TRANSPARENT = {
    "count": itertools.count,
    "count with a step": lambda: itertools.count(10, -3),
    "count past 64 bits": lambda: itertools.count(2**63 - 3),
    "count of floats": lambda: itertools.count(1, 0.1),
    "count of decimals": lambda: itertools.count(decimal.Decimal("0.50")),
    "count of fractions": lambda: itertools.count(0, fractions.Fraction(1, 3)),
    "repeat": lambda: itertools.repeat("a"),
    "repeat 3 times": lambda: itertools.repeat(None, 3),
    "cycle": lambda: itertools.cycle("abc"),
    "empty cycle": lambda: itertools.cycle(()),
    "chain": lambda: itertools.chain("ab", (), itertools.repeat(1, 2)),
    "endless chain": lambda: itertools.chain.from_iterable(itertools.cycle(["ab", "c"])),
    "compress": lambda: itertools.compress(itertools.count(), itertools.cycle([1, 0, 0])),
    "filterfalse": lambda: itertools.filterfalse(IS_SMALL, NUMBERS),
    "starmap": lambda: itertools.starmap(pow, [(2, 3), (3, 2), (4, 2)]),
}
OPAQUE = {
    "islice": lambda: itertools.islice(itertools.count(), 5),
    "islice with a step": lambda: itertools.islice(range(20), 2, 13, 3),
    "endless islice": lambda: itertools.islice(itertools.count(), 1, None, 2),
    "accumulate": lambda: itertools.accumulate(NUMBERS),
    "accumulate with a start": lambda: itertools.accumulate(NUMBERS, operator.mul, initial=3),
    "accumulate from None": lambda: itertools.accumulate([None, None, 1], operator.is_),
    "takewhile": lambda: itertools.takewhile(IS_SMALL, NUMBERS),
    "dropwhile": lambda: itertools.dropwhile(IS_SMALL, NUMBERS),
    "zip_longest": lambda: itertools.zip_longest("ab", range(5), fillvalue="-"),
    "product": lambda: itertools.product("aab", range(2), repeat=2),
    "combinations": lambda: itertools.combinations("aabcd", 3),
    "combinations_with_replacement": lambda: itertools.combinations_with_replacement("abc", 2),
    "permutations": lambda: itertools.permutations("abcde", 3),
    "groupby": lambda: map(operator.itemgetter(0), itertools.groupby(NUMBERS, IS_SMALL)),
    "group": group_with_its_parent,
    "tee": tee_with_a_lead,
}


def take(iterator, count):
    return list(itertools.islice(iterator, count))


if __name__ == "__main__":
    recorded = {}
    for (name, make), steps in itertools.product((TRANSPARENT | OPAQUE).items(), STEPS):
        take(iterator := make(), steps)
        with contextlib.suppress(SystemError):  # a bug keeps Python from pickling a few states
            data = pickle.dumps(iterator, 5)
            recorded.setdefault(name, []).append((data, take(pickle.loads(data), 200)))
    RECORDING.write_bytes(gzip.compress(pickle.dumps(recorded, 5), mtime=0))
