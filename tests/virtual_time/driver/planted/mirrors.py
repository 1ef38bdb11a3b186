"""Bugs in watches, snapshots and settings over several groups."""

from tests.virtual_time.driver.planted.planting import instead_of

from tenure._api import versions
from tenure._api.cross_group import consistent_reads
from tenure._api.watching import merged, watch
from tenure._api.watching.merged import MergedSubscription


@instead_of(MergedSubscription, "_current_positions")
def pass_queued_changes(current_positions, subscription):
    """The cursor says what has arrived from the other groups, and not what the program has taken."""
    positions = current_positions(subscription)
    for number, part in subscription._parts.items():
        positions[number] = max(positions[number], part._received_up_to())
    return positions


@instead_of(MergedSubscription, "_take")
def drop_deletions(take, subscription):
    while (change := take(subscription)).value is None:
        pass
    return change


@instead_of(merged, "store_cursor")
def forget_first_group(store_cursor, positions):
    return store_cursor([versions.NOWHERE, *positions[1:]])


@instead_of(watch, "new_subscription")
def resume_at_any_cursor(new_subscription, *arguments, **options):
    """After a restore, continue from the present."""
    subscription = new_subscription(*arguments, **options)
    for part in subscription._parts.values():
        if (view := part.backend.view()) is not None and abs(view.version - part.position[0]) > 10**6:
            part.position = (view.version, part.position[1])
    return subscription


@instead_of(consistent_reads, "find_instant")
async def read_groups_apart(find_instant, *arguments, **options):
    return {}
