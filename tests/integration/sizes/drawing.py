"""Generates random lengths and counts near the size thresholds found in the source code."""

import bisect
import functools
import random
import re
from collections import defaultdict

from tests.harness.compiled_sources import PACKAGES, SOURCES

MIB = 1 << 20
MAX_LENGTH = 2 * MIB
BUDGETS = {1 << 12: 30, 1 << 16: 55, 1 << 19: 10, MAX_LENGTH + 64: 5}  # bytes: weight
ROLES = ("key", "member", "value")
CONSTANT = re.compile(r"(?:\b[A-Z][A-Z_]+ = |\bchar \w+\[)(\d[\d_]*)(?: << (\d+)| \* (\d+))?")
LETTERS = bytes(b"abcdefghijklmnopqrstuvwxyz"[byte % 26] for byte in range(256))


@functools.cache
def thresholds() -> list[int]:
    """Return all named constants, array sizes, and powers of two (where buffers and varints grow)."""
    files = [
        path
        for layer in ("_core", "_net", "_store", "_host", "_redis", "_dynamodb")
        for path in (SOURCES / "tenure" / layer).rglob("*.[ph]*")
    ]
    packages = ("_api", "_keyvalue", "_services", "adapters")
    files += [path for package in packages for path in (PACKAGES / "tenure" / package).rglob("*.py")]
    found = {0, *(1 << bits for bits in range(MAX_LENGTH.bit_length()))}
    for path in files:
        for number, shift, factor in CONSTANT.findall(path.read_text("utf-8")):
            found.add((int(number) << int(shift or 0)) * int(factor or 1))
    return sorted(number for number in found if number <= MAX_LENGTH)


class Sizes(random.Random):
    """Random sizes for one scenario. `count` times the key, member or value length stays within a byte budget.

    Most strings of each kind share one length, because some bugs need many long strings at once.
    """

    def __init__(self, seed: str, budget: int | None = None) -> None:
        super().__init__(seed)
        self.budget = budget or self.choices(list(BUDGETS), list(BUDGETS.values()))[0]
        widest = self.choice((*ROLES, "count"))
        if widest == "count":
            self.count = self.near(self.budget // self.choice([32, *[256] * 9]), high=True)
        else:
            self.count = self.choice([1, self.near(4), self.near(130)])
        self.max_length = self.budget // max(self.count, 1)
        self.usual = {role: self.near(self.max_length, high=role == widest) for role in ROLES}
        self.drawn: dict[str, set[int]] = defaultdict(set)

    def near(self, limit: int, *, high: bool = False) -> int:
        """Return a number up to `limit` near a threshold, sometimes a little below it to allow for a header."""
        known = thresholds()
        top = limit >> (self.randrange(2) if high else self.randrange(limit.bit_length() + 1))
        threshold = known[self.randrange(bisect.bisect_left(known, top // 2), bisect.bisect_right(known, top))]
        offset = self.choice([-1, 0, 0, 1, 1, -self.randrange(min(threshold // 2, 48) + 1)])
        return max(0, min(threshold + offset, limit))

    def length(self, role: str) -> int:
        length = self.usual[role] if self.random() < 0.8 else self.near(self.max_length)
        self.drawn[role].add(length)
        return length

    def data(self, role: str) -> bytes:
        """Return random bytes. Half the results share a prefix, to test prefix compression."""
        length = self.length(role)
        return self.randbytes(min(length, self.choice([3, 4096]))).rjust(length, b"p")

    def letters(self, role: str) -> bytes:
        return self.data(role).translate(LETTERS)

    def several(self) -> int:
        """Return an element count for one request."""
        return self.choice([self.count, self.count, self.near(self.count), 1])
