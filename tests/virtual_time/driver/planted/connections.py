"""Bugs in what clients of `tenure.connect` read."""

from tests.virtual_time.driver.planted.planting import instead_of

from tenure._api.checked_state import CheckedState
from tenure._api.pins import Pin


@instead_of(CheckedState, "_pinned_command")
def trust_lost_pins(pinned_command, state, *arguments):
    """Send no read set, as if the member were sure to have the pin."""
    state._keys, state._ranges = {}, []
    return pinned_command(state, *arguments)


@instead_of(Pin, "command")
def read_at_the_logged_time(command, pin, *arguments):
    pin.time_ms = 1
    return command(pin, *arguments)
