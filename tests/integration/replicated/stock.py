"""Two versions of a typical replicated class."""

import threading

from tenure.errors import Refused
from tenure.replicated import command


class SoldOut(Refused):
    """An exception whose constructor differs from its base class's."""

    def __init__(self, article, left):
        super().__init__(f"only {left} of {article} are left", left=left)
        self.article = article


class Stock:
    def __init__(self):
        self.left = {"hat": 2}

    @command
    def add(self, article, n=1):
        self.left[article] = self.left.get(article, 0) + n
        return self.left[article]

    @command
    def take(self, article, n):
        if self.left.get(article, 0) < n:
            raise SoldOut(article, self.left.get(article, 0))
        return self.add(article, -n)

    @command
    def keep(self, value):
        self.left["kept"] = value
        return value

    @command
    def spoil(self):
        self.left["hat"] = "half"
        raise KeyError("hat")

    @command
    def lock(self):
        self.left["hat"] = "half"
        return threading.Lock()

    def count(self, article):
        return self.left.get(article, 0)


class Shop(Stock):
    """The next version: renamed, with a different initial value and a new attribute, parameter and command."""

    def __init__(self):
        self.left = {"hat": 99}
        self.prices = {"hat": 30}

    @command
    def add(self, article, n=1, *, note=None):
        return super().add(article, n)

    @command
    def reprice(self, article, cents):
        self.prices[article] = cents


def left(stock):
    return dict(stock.left)


class Short(LookupError):
    def __init__(self, article, missing):
        super().__init__(f"{missing} of {article} are missing")
        self.missing = missing
