"""Lists keys page by page, so that no Python code runs for a single key.

The iterators here are not finished by an error: the next step tries the same page again. See `listings.py`.
"""

from bisect import bisect_left
from itertools import chain, groupby
from typing import Self
lazy from collections.abc import Iterator

from tenure._api.checked_state import FULL_PAGE, LARGE_PAGE
from tenure._api.codec import pin
from tenure._api.listings import key_of
from tenure._api.views import EXTRA_KEYS_PER_SKIP, FIRST_PAGE, LATER_PAGES
lazy from tenure._api.backend import Backend
lazy from tenure._api.groups import Groups
lazy from tenure._api.listings import Bounds, Pairs
lazy from tenure._api.views import PinnedState

type Page = list[tuple[bytes, bytes]]


def list_pairs(state: PinnedState, bounds: Bounds, reverse: bool, limit: int | None, values: bool) -> Pairs:
    """List at most `limit` pairs of one state. See `Pages` for the arguments."""
    if type(state) is not pin:
        return pairs_of(Pages(state, bounds, reverse, limit, values), [])
    # Most listings fit in one page. For those, preparing the later pages would take longer than reading the first.
    first, end = bounds
    size = FIRST_PAGE if limit is None or limit > FIRST_PAGE else limit
    page, more = state.page(first, end, reverse, size, 0, values)
    if more is None or len(page) == limit:
        return iter(page)
    return pairs_of(later_pages(state, bounds, reverse, limit, values, page, more), page)


def list_states(
    groups: Groups, states: list[PinnedState], bounds: Bounds, reverse: bool, limit: int | None, values: bool
) -> Pairs:
    """Like `list_pairs`, with one state for each group."""
    if len(states) == 1:
        return list_pairs(states[0], bounds, reverse, limit, values)
    first, end = bounds
    size = FIRST_PAGE if limit is None or limit > FIRST_PAGE else limit
    pages: list[Page] = []
    rests: dict[int, Pages] = {}
    for state in states:
        page: Page = []
        if type(state) is not pin:
            rests[len(pages)] = Pages(state, bounds, reverse, limit, values)
        else:
            page, more = state.page(first, end, reverse, size, 0, values)
            if more is not None and len(page) != limit:
                rests[len(pages)] = later_pages(state, bounds, reverse, limit, values, page, more)
        pages.append(page)
    if not rests:
        return iter(merge_whole_pages(groups, pages, reverse)[:limit])
    listings: list[Iterator[Page]] = [chain([page], rests.get(number, ())) for number, page in enumerate(pages)]
    return pairs_of(MergedPages(groups, listings, reverse, limit), [])


def later_pages(
    state: pin, bounds: Bounds, reverse: bool, limit: int | None, values: bool, first_page: Page, more: bytes
) -> Pages:
    rest = (bounds[0], more) if reverse else (more, bounds[1])
    return Pages(state, rest, reverse, None if limit is None else limit - len(first_page), values)


def merge_whole_pages(groups: Groups, pages: list[Page], reverse: bool) -> Page:
    """Merge one page for each group, as if no group had further keys."""
    merged: Page = []
    for page in pages:
        merged += page
    if len(merged) > 1:
        merged.sort(key=key_of, reverse=bool(reverse))
        if has_duplicates(merged):
            return without_duplicates(groups, merged, dict(zip(groups.backends, pages, strict=True)))
    return merged


def has_duplicates(page: Page) -> bool:
    return len(set(map(key_of, page))) < len(page)


def without_duplicates(groups: Groups, page: Page, by_group: dict[Backend, Page]) -> Page:
    """Keep one pair for each key of a page that was merged from `by_group`.

    A duplicate arises when a Redis client stores a key in the first group although another group owns the key. As in
    `get`, the value in the owning group wins.
    """
    values, owner_of = {backend: dict(pairs) for backend, pairs in by_group.items()}, groups.owner_of
    return [(key, values.get(owner_of(key), {}).get(key, next(copies)[1])) for key, copies in groupby(page, key_of)]


def join_pages(groups: Groups, pages: list[tuple[Page, bytes | None]], reverse: bool) -> tuple[Page, bytes | None]:
    """Merge the results of `PinnedState.page` in all groups, up to the nearest of their bounds."""
    if len(pages) == 1:
        return pages[0]
    merged = merge_whole_pages(groups, [pairs for pairs, _ in pages], reverse)
    if not (bounds := [more for _, more in pages if more is not None]):
        return merged, None
    bound = max(bounds) if reverse else min(bounds)
    return [pair for pair in merged if (pair[0] >= bound) == bool(reverse)], bound


def pairs_of(pages: Iterator[Page], first_page: Page) -> Pairs:
    """Return an iterator over the pairs of `first_page`, and then over those of `pages`."""
    rows: Pairs | None = iter(first_page)  # unlike a list, its iterator releases the values once it is exhausted

    def turn_page() -> Pairs:
        nonlocal rows
        rows = None if (page := next(pages, None)) is None else iter(page)
        yield from ()

    def parts() -> Iterator[Pairs]:
        while rows is not None:
            yield rows
            yield turn_page()

    # `chain` ends if `parts` raises, but moves on to the next part if a part does.
    return chain.from_iterable(parts())


class Pages:
    """An iterator over the pages of a range in one state, with at most `limit` pairs in all. A page may be empty.

    The first page is small, in case the caller stops early. If `values` is false, the values may be empty.
    """

    __slots__ = ("_extra", "_is_remote", "_limit", "_rest", "_reverse", "_size", "_state", "_values")

    def __init__(self, state: PinnedState, bounds: Bounds, reverse: bool, limit: int | None, values: bool) -> None:
        self._state, self._reverse, self._limit, self._values = state, reverse, limit, values
        self._rest: Bounds | None = bounds
        self._is_remote = type(state) is not pin and getattr(state, "is_remote", False)
        self._size = FIRST_PAGE
        self._extra = 0

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Page:
        if self._rest is None or (limit := self._limit) == 0:
            raise StopIteration
        (first, end), size = self._rest, self._size
        if self._is_remote:
            wanted, next_size = size if limit is None else min(limit + self._extra, FULL_PAGE), max(size, LARGE_PAGE)
        else:  # pages are cheap in local memory, so read ahead about as much as the caller has taken
            wanted, next_size = size if limit is None else min(size, limit), min(2 * size, LATER_PAGES)
        page, more = self._state.page(first, end, self._reverse, wanted, 0, self._values)
        self._size, self._extra = next_size, self._extra + EXTRA_KEYS_PER_SKIP * (wanted - len(page))
        self._rest = None if more is None else (first, more) if self._reverse else (more, end)
        if limit is not None:
            del page[limit:]
            self._limit = limit - len(page)
        return page


class MergedPages:
    """An iterator that merges the pages of several groups, with at most `limit` pairs in all."""

    __slots__ = ("_groups", "_limit", "_reverse", "_unmerged")

    def __init__(self, groups: Groups, listings: list[Iterator[Page]], reverse: bool, limit: int | None) -> None:
        self._groups, self._reverse, self._limit = groups, bool(reverse), limit
        # For each group that has not ended: its listing, and the pairs that were fetched but not merged yet.
        self._unmerged: dict[Backend, tuple[Iterator[Page], Page]] = {
            backend: (listing, []) for backend, listing in zip(groups.backends, listings, strict=True)
        }

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Page:
        if self._limit == 0 or not (fetched := self._refill()):
            raise StopIteration
        # No group can have a further key up to this one.
        last = (max if self._reverse else min)(pairs[-1][0] for pairs in fetched.values())
        is_beyond = last.__gt__ if self._reverse else last.__lt__
        taken, page = {}, []
        for backend, pairs in fetched.items():
            count = bisect_left(pairs, True, key=lambda pair: is_beyond(pair[0]))
            taken[backend] = pairs[:count]
            page += taken[backend]
            del pairs[:count]
        page.sort(key=key_of, reverse=self._reverse)
        if has_duplicates(page):
            page = without_duplicates(self._groups, page, taken)
        if self._limit is not None:
            del page[self._limit :]
            self._limit -= len(page)
        return page

    def _refill(self) -> dict[Backend, Page]:
        """Return at least one unmerged pair for each group that has any left."""
        for backend, (listing, pairs) in list(self._unmerged.items()):
            if not pairs:
                pairs.extend(next(filter(None, listing), ()))
            if not pairs:
                del self._unmerged[backend]
        return {backend: pairs for backend, (_, pairs) in self._unmerged.items()}
