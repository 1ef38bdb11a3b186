"""Checks that reads from several groups were all true at one instant.

A *look* checks a group's footprint against its newest state. It passes if the footprint was untouched from its version
until the look. Each of those intervals begins before a round of looks, and ends after that round has begun, so they
share an instant. Under a lease, a look reads only local memory. See
docs/internals/design/0031-transactions-over-groups.md.
"""

from typing import NamedTuple
lazy from collections.abc import Mapping

from tenure._api.codec import look_at, pin
from tenure._api.commands import seconds_until
from tenure._api.footprints import claim_wait_command
from tenure.errors import Conflict
lazy from tenure._api.backend import Backend
lazy from tenure._api.covers import KeyRange
lazy from tenure._api.footprints import Footprint
lazy from tenure._api.waits import Waits

UNTOUCHED, UNSTOPPABLE = 0, 1  # the lower values of `Activity` in `_store/views/footprints.pxd`
MAX_ROUNDS = 3
CHANGED_ERROR = "data has changed since it was read: retry the transaction or listing"


class Claimed(Exception):
    """A commit has read a key that another transaction has claimed."""


class Look(NamedTuple):
    """The result of a look.

    Attributes:
        version: that of the state which was looked at.
        changed: the position of the first read that has changed, or -1.
        claimed: that of the first read that another transaction over groups is about to change, or -1.
        activity: what has happened to the footprint's keys since its version.
        state: that state, if it is in local memory.
    """

    version: int
    changed: int = -1
    claimed: int = -1
    activity: int = UNTOUCHED
    state: pin | None = None

    @property
    def passes(self) -> bool:
        """Whether the reads were true from the footprint's version until the look."""
        return self.changed < 0 and self.claimed < 0 and self.activity == UNTOUCHED


def look_locally(state: pin, footprint: Footprint, own_id: bytes = b"") -> Look:
    """Check a footprint against a state in local memory. The claims of the transaction `own_id` do not count."""
    if state.version == footprint.version and not state.has_claims():
        return Look(footprint.version, state=state)
    return Look(*look_at(state, footprint.encode() + own_id), state)


async def look(
    waits: Waits, backend: Backend, footprint: Footprint, deadline: float | None, own_id: bytes = b""
) -> Look:
    """Check a footprint against a state that reflects every acknowledged write."""
    if (view := await waits.fence(backend, deadline, b"look")) is not None:
        return look_locally(pin(view), footprint, own_id)
    return Look(*await waits.query(backend, [b"TENURE.LOOK", footprint.encode() + own_id], seconds_until(deadline)))


async def wait_for_claims(waits: Waits, backend: Backend, bounds: KeyRange, deadline: float | None) -> None:
    """Wait until no key within `bounds` is claimed. New claims may follow at once."""
    await waits.query(backend, claim_wait_command(bounds), seconds_until(deadline))


async def find_instant(
    waits: Waits,
    footprints: Mapping[Backend, Footprint],
    deadline: float | None,
    *,
    newest: Backend | None = None,
    is_lenient: bool = False,
    own_id: bytes = b"",
) -> dict[Backend, Look]:
    """Look at the groups until one round passes, and return its looks. Raises `Conflict` if a read has changed.

    A footprint that is unchanged, but may have been touched meanwhile, advances to the version of its look.

    Args:
        waits: the blocking or the asyncio steps.
        footprints: what was read in each group.
        deadline: for all looks.
        newest: the group that was read last, after all other versions. The instant can be that read, without a look.
        is_lenient: accept the changes that no turn holds back, such as expiries.
        own_id: the id of the commit that asks. It may hold claims, so it raises `Claimed` where a read would wait.
    """
    key = None
    for _ in range(MAX_ROUNDS):
        looks, has_passed = {}, True
        for backend, footprint in footprints.items():
            if backend is newest:
                continue
            result = looks[backend] = await look(waits, backend, footprint, deadline, own_id)
            if result.passes or (is_lenient and result.claimed < 0 and result.activity <= UNSTOPPABLE):
                continue
            if result.changed >= 0:
                raise Conflict(CHANGED_ERROR, key=footprint.key_at(result.changed))
            if result.claimed >= 0:
                if own_id:
                    raise Claimed
                await wait_for_claims(waits, backend, footprint.range_at(result.claimed), deadline)
            footprint.version, has_passed, key = result.version, False, footprint.key_at(max(result.claimed, 0))
        if has_passed:
            return looks
        newest = None
    raise Conflict(CHANGED_ERROR, key=key)
