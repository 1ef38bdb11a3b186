"""Checks that reads from several groups were all true at one instant.

A *validation* checks a group's read set against its newest state. It passes if the read set has been untouched since
its version. Each of those intervals begins before a round of validations, and ends after that round has begun, so they
share an instant. Under a lease, a validation reads only local memory. See
docs/internals/design/0031-transactions-over-groups.md.
"""

from typing import NamedTuple
lazy from collections.abc import Mapping

from tenure._api.codec import pin, validate_reads
from tenure._api.commands import seconds_until
from tenure._api.cross_group.read_sets import claim_wait_command
from tenure.errors import Conflict
lazy from tenure._api.backend import Backend
lazy from tenure._api.cross_group.read_sets import ReadSet
lazy from tenure._api.cross_group.turn_ranges import KeyRange
lazy from tenure._api.waits import Waits

UNTOUCHED, UNSTOPPABLE = 0, 1  # the lower values of `Activity` in `_store/views/read_sets.pxd`
MAX_ROUNDS = 3
CHANGED_ERROR = "data has changed since it was read: retry the transaction or listing"


class Claimed(Exception):
    """A commit has read a key that another transaction has claimed."""


class Validation(NamedTuple):
    """The result of a validation.

    Attributes:
        version: that of the state against which the reads were validated.
        changed: the position of the first read that has changed, or -1.
        claimed: that of the first read that another transaction over groups is about to change, or -1.
        activity: what has happened to the read set's keys since its version.
        state: that state, if it is in local memory.
    """

    version: int
    changed: int = -1
    claimed: int = -1
    activity: int = UNTOUCHED
    state: pin | None = None

    @property
    def passes(self) -> bool:
        """Whether the reads were true from the read set's version until the validation."""
        return self.changed < 0 and self.claimed < 0 and self.activity == UNTOUCHED


def validate_locally(state: pin, read_set: ReadSet, own_id: bytes = b"") -> Validation:
    """Check a read set against a state in local memory. The claims of the transaction `own_id` do not count."""
    if state.version == read_set.version and not state.has_claims():
        return Validation(read_set.version, state=state)
    return Validation(*validate_reads(state, read_set.encode() + own_id), state)


async def validate(
    waits: Waits, backend: Backend, read_set: ReadSet, deadline: float | None, own_id: bytes = b""
) -> Validation:
    """Check a read set against a state that reflects every acknowledged write."""
    if (view := await waits.fence(backend, deadline, b"look")) is not None:
        return validate_locally(pin(view), read_set, own_id)
    return Validation(
        *await waits.query(backend, [b"TENURE.LOOK", read_set.encode() + own_id], seconds_until(deadline))
    )


async def wait_for_claims(waits: Waits, backend: Backend, bounds: KeyRange, deadline: float | None) -> None:
    """Wait until no key within `bounds` is claimed. New claims may follow at once."""
    await waits.query(backend, claim_wait_command(bounds), seconds_until(deadline))


async def find_instant(
    waits: Waits,
    read_sets: Mapping[Backend, ReadSet],
    deadline: float | None,
    *,
    newest: Backend | None = None,
    is_lenient: bool = False,
    own_id: bytes = b"",
) -> dict[Backend, Validation]:
    """Validate the read sets until one round passes, and return its results. Raises `Conflict` if a read has changed.

    A read set that is unchanged, but may have been touched meanwhile, advances to the version of its validation.

    Args:
        waits: the blocking or the asyncio steps.
        read_sets: what was read in each group.
        deadline: for all validations.
        newest: the group that was read last, after all other versions. That read can be the instant, unvalidated.
        is_lenient: accept the changes that no turn holds back, such as expiries.
        own_id: the id of the commit that asks. It may hold claims, so it raises `Claimed` where a read would wait.
    """
    key = None
    for _ in range(MAX_ROUNDS):
        validations, has_passed = {}, True
        for backend, read_set in read_sets.items():
            if backend is newest:
                continue
            result = validations[backend] = await validate(waits, backend, read_set, deadline, own_id)
            if result.passes or (is_lenient and result.claimed < 0 and result.activity <= UNSTOPPABLE):
                continue
            if result.changed >= 0:
                raise Conflict(CHANGED_ERROR, key=read_set.key_at(result.changed))
            if result.claimed >= 0:
                if own_id:
                    raise Claimed
                await wait_for_claims(waits, backend, read_set.range_at(result.claimed), deadline)
            read_set.version, has_passed, key = result.version, False, read_set.key_at(max(result.claimed, 0))
        if has_passed:
            return validations
        newest = None
    raise Conflict(CHANGED_ERROR, key=key)
