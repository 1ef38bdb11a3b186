"""Blocking listings without a local copy. They read ahead, so that a loop can change the keys that it lists.

Each page of such a listing checks that the pages before it are unchanged. Those that were read before the loop began
therefore cannot conflict with its writes. Reading everything first would end the streaming of large ranges.
"""

from itertools import chain

from tenure._api.checked_state import CheckedState
from tenure._api.commands import deadline_after
from tenure._api.cross_group.consistent_reads import FIRST_ATTEMPT_ALONE, retry_in_turns
from tenure._api.cross_group.state import CrossGroupState
from tenure._api.pages import Pages, pairs_of
from tenure._api.waits import BLOCKING, run_blocking
from tenure.config import timeout_seconds
from tenure.errors import Conflict, Timeout
lazy from tenure._api.groups import Groups
lazy from tenure._api.listings import Bounds, Pairs
lazy from tenure._api.pages import Page
lazy from tenure.config import Duration

READ_AHEAD_BYTES = 32 << 20
PAIR_BYTES = 130  # the memory that a listed pair needs besides its key and value
MAX_ATTEMPTS = FIRST_ATTEMPT_ALONE - 1  # reading ahead is not worth a turn that covers all keys


def list_remotely(
    groups: Groups,
    state: CheckedState | None,
    bounds: Bounds,
    reverse: bool,
    limit: int | None,
    values: bool,
    timeout: Duration | None,
) -> Pairs:
    """Begin a listing, in `state` if there is only one group. Each page may take `timeout`."""
    begun = None
    if state is not None:
        pages = Pages(state, bounds, reverse, limit, values, True)
        begun = pages, next(pages, [])
        if pages.has_ended():  # most listings fit in one page, which cannot conflict
            return iter(begun[1])
    return Listing(groups, (bounds, reverse, limit, values), timeout, begun).read_ahead()


class Listing:
    """The attempts to read ahead.

    If writes or expiries spoil all of them, the result has the pairs of the last attempt, and then raises `Conflict`.
    So a caller that needs only the first keys still gets them.
    """

    def __init__(
        self,
        groups: Groups,
        arguments: tuple[Bounds, bool, int | None, bool],
        timeout: Duration | None,
        begun: tuple[Pages, Page] | None,
    ) -> None:
        """`arguments` are those of `Pages`. `begun` has the first page of the first attempt, if that was read."""
        self._groups, self._arguments, self._begun = groups, arguments, begun
        self._timeout_s, self._deadline = timeout_seconds(timeout), deadline_after(timeout)
        self._attempts = 0
        self._spoiled: Pairs | None = None

    def read_ahead(self) -> Pairs:
        """Return the listing."""
        bounds = self._arguments[0]
        try:
            return run_blocking(
                retry_in_turns(BLOCKING, self._groups, lambda _: [bounds], self._attempt, self._deadline)
            )
        except Timeout:
            if self._spoiled is None:
                raise
            return self._spoiled

    async def _attempt(self, is_lenient: bool) -> Pairs:
        self._attempts += 1
        (pages, ahead), self._begun = self._begun or self._read_first_page(is_lenient), None
        self._spoiled, size = None, estimate_bytes(ahead)
        try:
            while size < READ_AHEAD_BYTES and self._attempts <= MAX_ATTEMPTS and not pages.has_ended():
                ahead += (page := next(pages))
                size += estimate_bytes(page)
        except Conflict:
            if self._attempts < MAX_ATTEMPTS:
                self._spoiled = pairs_of(pages, ahead)
                raise
        return pairs_of(pages, ahead)

    def _read_first_page(self, is_lenient: bool) -> tuple[Pages, Page]:
        if len(self._groups.backends) == 1:
            pages = Pages(CheckedState(self._groups.backends[0], self._timeout_s), *self._arguments, eager=True)
            return pages, next(pages, [])
        state = CrossGroupState(self._groups, self._deadline)
        state.is_lenient = is_lenient
        pages = Pages(state, *self._arguments, eager=True)
        first_page = next(pages, [])
        state.time_each_read(self._timeout_s)
        return pages, first_page


def estimate_bytes(page: Page) -> int:
    return sum(map(len, chain.from_iterable(page))) + PAIR_BYTES * len(page)
