"""Takes the place of the `itertools` objects in pickles that Python 3.13 or earlier wrote.

Later versions still have the constructors that such a pickle calls, but cannot set the position that follows. Each
class here accepts the arguments and the state of one of those types, and continues where the stored object stopped. It
is pickled in the same form again, under the name of the real type, so that members on Python 3.11 can load it too.
"""

import itertools
import operator
from typing import Any, ClassVar, Self
lazy from collections.abc import Callable, Iterable, Iterator

EXHAUSTED = sentinel("EXHAUSTED")
TEE_BLOCK_ITEMS = 57  # fixed by Python's format

STAND_INS: dict[str, type[StoredIterator]] = {}  # by the name of the type in `itertools`


class StoredIterator:
    """The base class of the stand-ins."""

    original: ClassVar[Any]

    def __init_subclass__(cls, replaces: str = "") -> None:
        if replaces:
            cls.original, STAND_INS[replaces] = getattr(itertools, replaces), cls

    def __iter__(self) -> Self:
        return self


class Cycle(StoredIterator, replaces="cycle"):
    def __init__(self, items: Iterable[Any]) -> None:
        self._items = iter(items)
        self._saved: list[Any] = []
        self._has_saved_all = False

    def __setstate__(self, state: tuple[list[Any], bool]) -> None:
        self._saved, self._has_saved_all = state

    def __reduce__(self) -> Any:
        return self.original, (self._items,), (self._saved, self._has_saved_all)

    def __next__(self) -> Any:
        if (item := next(self._items, EXHAUSTED)) is EXHAUSTED:
            self._items, self._has_saved_all = iter(self._saved), True
            return next(self._items)
        if not self._has_saved_all:
            self._saved.append(item)
        return item


class Chain(StoredIterator, replaces="chain"):
    def __init__(self) -> None:
        self._sources: Iterator[Iterable[Any]] = iter(())
        self._active: Iterator[Any] = iter(())

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self._sources, self._active = (*state, self._active)[:2]

    def __reduce__(self) -> Any:
        return self.original, (), (self._sources, self._active)

    def __next__(self) -> Any:
        while (item := next(self._active, EXHAUSTED)) is EXHAUSTED:
            self._active = iter(next(self._sources))
        return item


class Slice(StoredIterator, replaces="islice"):
    def __init__(self, items: Iterable[Any], *bounds: int | None) -> None:
        span = slice(*bounds)
        self._items, self._consumed = iter(items), 0
        self._next, self._stop, self._step = span.start or 0, span.stop, span.step or 1

    def __setstate__(self, consumed: int) -> None:
        self._consumed = consumed

    def __reduce__(self) -> Any:
        return self.original, (self._items, self._next, self._stop, self._step), self._consumed

    def __next__(self) -> Any:
        while self._consumed < self._next:
            next(self._items)
            self._consumed += 1
        if self._stop is not None and self._consumed >= self._stop:
            raise StopIteration
        item = next(self._items)
        self._consumed += 1
        self._next = self._next + self._step if self._stop is None else min(self._next + self._step, self._stop)
        return item


class Accumulate(StoredIterator, replaces="accumulate"):
    def __init__(self, items: Iterable[Any], combine: Callable[[Any, Any], Any] | None) -> None:
        self._items, self._combine = iter(items), combine
        self._total: Any = EXHAUSTED

    def __setstate__(self, total: Any) -> None:
        self._total = total

    def __reduce__(self) -> Any:
        if self._total is None:  # as a state, None would mean that there is no total yet
            again = Accumulate(itertools.chain((None,), self._items), self._combine)
            return itertools.islice, (again, 1, None)
        return self.original, (self._items, self._combine), None if self._total is EXHAUSTED else self._total

    def __next__(self) -> Any:
        item = next(self._items)
        self._total = item if self._total is EXHAUSTED else (self._combine or operator.add)(self._total, item)
        return self._total


class While(StoredIterator):
    def __init__(self, condition: Callable[[Any], object], items: Iterable[Any]) -> None:
        self._condition, self._items, self._has_failed = condition, iter(items), False

    def __setstate__(self, has_failed: bool) -> None:
        self._has_failed = has_failed

    def __reduce__(self) -> Any:
        return self.original, (self._condition, self._items), self._has_failed


class TakeWhile(While, replaces="takewhile"):
    def __next__(self) -> Any:
        if not self._has_failed and self._condition(item := next(self._items)):
            return item
        self._has_failed = True
        raise StopIteration


class DropWhile(While, replaces="dropwhile"):
    def __next__(self) -> Any:
        item = next(self._items)
        while not self._has_failed and self._condition(item):
            item = next(self._items)
        self._has_failed = True
        return item


class ZipLongest(StoredIterator, replaces="zip_longest"):
    def __init__(self, *columns: Iterable[Any]) -> None:
        self._columns, self._filler = tuple(map(iter, columns)), None

    def __setstate__(self, filler: Any) -> None:
        self._filler = filler

    def __reduce__(self) -> Any:
        return self.original, self._columns, self._filler

    def __next__(self) -> tuple[Any, ...]:
        row = [next(column, EXHAUSTED) for column in self._columns]
        if all(item is EXHAUSTED for item in row):
            raise StopIteration
        return tuple(self._filler if item is EXHAUSTED else item for item in row)


class Selections(StoredIterator):
    """Runs the real type over positions instead of items. The state is the positions of the latest selection."""

    def __init__(self, pool: tuple[Any, ...], size: int) -> None:
        self._arguments: tuple[Any, ...] = (pool, size)
        self._pools = (pool,) * size
        self._positions: Iterator[tuple[int, ...]] = self.original(range(len(pool)), size)
        self._latest: tuple[int, ...] | None = None

    def __setstate__(self, latest: Any) -> None:
        self._latest = next(positions for positions in self._positions if positions == latest)

    def __reduce__(self) -> Any:
        return self.original, self._arguments, self._latest

    def __next__(self) -> tuple[Any, ...]:
        self._latest = next(self._positions)
        return tuple(map(operator.getitem, self._pools, self._latest))


class Combinations(Selections, replaces="combinations"):
    pass


class CombinationsWithReplacement(Selections, replaces="combinations_with_replacement"):
    pass


class Product(Selections, replaces="product"):
    def __init__(self, *pools: tuple[Any, ...]) -> None:
        self._arguments = self._pools = pools
        self._positions, self._latest = self.original(*(range(len(pool)) for pool in pools)), None


class Permutations(Selections, replaces="permutations"):
    """Its stored state has the unused positions too, and for each place the number of candidates that are left."""

    def __setstate__(self, state: Any) -> None:
        super().__setstate__(state[0][: len(self._pools)])

    def __reduce__(self) -> Any:
        if self._latest is None:
            return self.original, self._arguments
        unused = (position for position in range(len(self._arguments[0])) if position not in self._latest)
        order = (*self._latest, *unused)
        left = tuple(sum(later >= position for later in order[place:]) for place, position in enumerate(self._latest))
        return self.original, self._arguments, (order, left)


class GroupBy(StoredIterator, replaces="groupby"):
    def __init__(self, items: Iterable[Any], key_of: Callable[[Any], Any] | None) -> None:
        self._items, self._key_of = iter(items), key_of
        self._item: Any = EXHAUSTED  # read from `_items`, but not yet yielded
        self._key: Any = EXHAUSTED
        self._group_key: Any = EXHAUSTED
        self.group: Group | None = None

    def __setstate__(self, state: tuple[Any, Any, Any]) -> None:
        self._key, self._item, self._group_key = state

    def __reduce__(self) -> Any:
        if self._group_key is not EXHAUSTED:
            self._read_ahead()  # the format has no state for the time between two items
        state = None if self._item is EXHAUSTED else (self._key, self._item, self._group_key)
        return self.original, (self._items, self._key_of), state

    def __next__(self) -> tuple[Any, Group]:
        while self.take(self._group_key) is not EXHAUSTED:
            pass
        if self._item is EXHAUSTED:
            raise StopIteration
        self._group_key = self._key
        return self._key, Group(self, self._key)

    def take(self, key: Any) -> Any:
        """Return the next item if it has this key, and otherwise `EXHAUSTED`."""
        self._read_ahead()
        if self._item is EXHAUSTED or self._key != key:
            return EXHAUSTED
        item, self._item = self._item, EXHAUSTED
        return item

    def _read_ahead(self) -> None:
        if self._item is EXHAUSTED and (item := next(self._items, EXHAUSTED)) is not EXHAUSTED:
            self._key, self._item = item if self._key_of is None else self._key_of(item), item


class Group(StoredIterator, replaces="_grouper"):
    def __init__(self, groups: GroupBy, key: Any) -> None:
        self._groups, self._key, groups.group = groups, key, self

    def __reduce__(self) -> Any:
        return (self.original, (self._groups, self._key)) if self._groups.group is self else (iter, ((),))

    def __next__(self) -> Any:
        if self._groups.group is not self or (item := self._groups.take(self._key)) is EXHAUSTED:
            raise StopIteration
        return item


class TeeBlock(StoredIterator, replaces="_tee_dataobject"):
    """A link in the list of items that the copies made by `tee` share."""

    def __init__(self, source: Iterator[Any], items: list[Any], following: TeeBlock | None) -> None:
        self.source, self.items, self.following = source, items, following

    def __reduce__(self) -> Any:
        return self.original, (self.source, self.items, self.following)


class Tee(StoredIterator, replaces="_tee"):
    def __init__(self, items: Iterable[Any]) -> None:
        self._block, self._index = TeeBlock(iter(items), [], None), 0

    def __setstate__(self, state: tuple[TeeBlock, int]) -> None:
        self._block, self._index = state

    def __reduce__(self) -> Any:
        return self.original, ((),), (self._block, self._index)

    def __next__(self) -> Any:
        if self._index == TEE_BLOCK_ITEMS:
            self._block.following = self._block.following or TeeBlock(self._block.source, [], None)
            self._block, self._index = self._block.following, 0
        if self._index == len(self._block.items):
            self._block.items.append(next(self._block.source))
        self._index += 1
        return self._block.items[self._index - 1]
