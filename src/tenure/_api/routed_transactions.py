"""`RoutedTransaction`: a transaction on a store with several groups."""

from typing import Self
lazy from collections.abc import Awaitable, Sequence

from tenure._api.commands import deadline_after
from tenure._api.groups import require_single_owner
from tenure._api.spanning_state import SpanningState, fix_instant
from tenure._api.transactions import Transaction
from tenure._api.turns import Reads
lazy from tenure._api.backend import Backend
lazy from tenure._api.groups import Groups
lazy from tenure._api.views import WriteBuffer
lazy from tenure.config import Duration


def state_of(buffer: WriteBuffer) -> SpanningState:
    assert type(buffer.state) is SpanningState
    return buffer.state


class RoutedTransaction(Transaction):
    """A transaction that may read all groups, at one instant.

    In a `with` block, the first read in a group waits for that group. Reads inside an `async with` block cannot wait,
    so entering that block waits for every group instead.
    """

    def __init__(self, groups: Groups, timeout: Duration | None) -> None:
        super().__init__(groups, None, timeout)
        self._all, self._groups = groups, None

    def __enter__(self) -> Self:
        self._all.check()
        return self._enter_in_turn(deadline_after(self._timeout))

    def _open_block(self, deadline: float | None) -> None:
        self._begin(SpanningState(self._all, deadline))

    async def _open_block_async(self, deadline: float | None) -> None:
        fixed = await fix_instant(self._all, deadline)
        self._enter(deadline)
        self._begin(SpanningState(self._all, deadline, fixed))

    def _write_buffer_for(self, key: bytes) -> WriteBuffer:
        buffer = super()._write_buffer_for(key)
        state_of(buffer).written.add(self._all.owner_of(key))
        return buffer

    def _possible_backends(self) -> Sequence[Backend]:
        return self._all.backends

    def _reads_by_group(self, buffer: WriteBuffer) -> dict[Backend, Reads]:
        opened = state_of(buffer).opened
        return {backend: Reads(0, group.read_ranges(), buffer.listed_ranges()) for backend, group in opened.items()}

    def _commit(self, changes: WriteBuffer) -> int:
        self._backend = require_single_owner(state_of(changes).backends_in_use())
        return super()._commit(changes)

    def _commit_async(self, changes: WriteBuffer) -> Awaitable[int]:
        self._backend = require_single_owner(state_of(changes).backends_in_use())
        return super()._commit_async(changes)
