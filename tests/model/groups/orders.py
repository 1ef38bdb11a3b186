"""Checks that calls are strictly serializable, by tracking every serial order that could still explain them.

An order is reduced to what matters later: the store that it leaves, and the results of the running calls in it.
"""

from functools import cache
from typing import NamedTuple

from .calls import NO_EFFECT, UNKNOWN
from .data import updated


class Orders(NamedTuple):
    running: frozenset  # of (client, call)
    possible: frozenset  # of (store, results by running call)

    @property
    def stores(self):
        return {store for store, _ in self.possible}


def first_orders(store):
    return Orders(frozenset(), frozenset([(store, frozendict())]))


@cache
def after_start(orders, caller):
    """From now on, the call may take effect at any time: before or after any other call that is still running."""
    running, possible, unexplored = orders.running | {caller}, set(orders.possible), list(orders.possible)
    while unexplored:
        store, results = unexplored.pop()
        for client, call in running - results.keys():
            result, writes = call.meaning(store)
            longer = updated(store, writes), results | {(client, call): result}
            if longer not in possible:
                possible.add(longer)
                unexplored.append(longer)
    return Orders(running, frozenset(possible))


@cache
def after_return(orders, caller, result):
    """Keep the orders in which the call has this result. A call with an unknown outcome runs forever."""
    if result == UNKNOWN:
        return orders
    possible = frozenset(
        (store, frozendict({other: value for other, value in results.items() if other != caller}))
        for store, results in orders.possible
        if results.get(caller, NO_EFFECT) == result
    )
    return Orders(orders.running - {caller}, possible)
