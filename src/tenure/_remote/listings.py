"""Fetches a whole listing over a connection, and takes a turn if its pages keep changing."""

from tenure._api.checked_state import CheckedState
from tenure._api.turns import Reads, Turn
from tenure.errors import Conflict
lazy from tenure._api.backend import Backend
lazy from tenure._api.cross_group.turn_ranges import KeyRange

MAX_ATTEMPTS = 6  # enough to reach the longest turn


async def list_in_turn(
    backend: Backend, bounds: KeyRange, reverse: bool, limit: int | None, values: bool, deadline: float | None
) -> list[tuple[bytes, bytes]]:
    """Return the pairs of a range at one instant. Raises `Conflict` if no turn is long enough."""
    turn, attempts = Turn(backend, is_exclusive=True), 0
    try:
        while True:
            state, attempts = CheckedState(backend, None), attempts + 1
            state.deadline = deadline
            try:
                return await state.items_async(*bounds, reverse, limit, values)
            except Conflict:
                if attempts == MAX_ATTEMPTS:
                    raise
            turn.record_conflict(backend, Reads(0, [bounds]), bounds[0])
            await turn.take_async(deadline)
    finally:
        turn.end()
