"""Bugs in what clients of `tenure.connect` read."""

from tests.virtual_time.driver.planted.planting import at_start, in_api, instead_of

from tenure._api.checked_state import CheckedState
from tenure._api.pins import Pin
from tenure._remote import leases


@instead_of(CheckedState, "_pinned_command")
def trust_lost_pins(pinned_command, state, *arguments):
    """Send no read set, as if the member were sure to have the pin."""
    state._keys, state._ranges = {}, []
    return pinned_command(state, *arguments)


@instead_of(Pin, "command")
def read_at_the_logged_time(command, pin, *arguments):
    pin.time_ms = 1
    return command(pin, *arguments)


@at_start
def use_whole_leases() -> None:
    """Leave no margin for the clocks' rates."""
    leases.USABLE_SHARE = 1


@instead_of(leases.ClientLeases, "_renew")
async def keep_values_in_a_new_period(renew, client_leases, *arguments):
    values = {lease.prefix: lease.values for lease in client_leases.leases}
    granted = await renew(client_leases, *arguments)
    for prefix, lease in granted.items():
        lease.values.update(values[prefix])
    return granted


@in_api("get_many")
def miss_the_last_key(get_many, keys, **options):
    return [*get_many(keys, **options)[:-1], None]


@in_api("increment")
def count_an_increment_twice(increment, key, **options):
    return increment(key, 2, **options)
