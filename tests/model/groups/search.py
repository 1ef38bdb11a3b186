"""Visits every state of a scenario, breadth first, and returns the shortest run that ends in a fault.

order   No serial order explains the results so far, or the data that the resolvers would leave if all clients died now.
lost    A transaction has failed although it held the oldest turns.
stuck   The calls can no longer all finish, unless a lock runs out or a resolver steps in.
"""

from collections import defaultdict
from functools import cache
from typing import NamedTuple

from . import rules
from .calls import CHOOSE, NO_ANSWER, NO_EFFECT, REFUSED, Attempt, resolver, turns_of
from .data import select
from .group import WAIT, Group
from .orders import Orders, after_return, after_start, first_orders

GROUPS = 3
MAY_BE_DELAYED = {"prepare", "decide", "finish"}


class Fault(NamedTuple):
    kind: str
    run: list[str]


class Client(NamedTuple):
    """A generator cannot be copied, so a client's state is the answers from which its program is replayed."""

    calls: tuple
    attempt: Attempt | None = None  # None before the first call's first step
    answers: tuple = ()


class World(NamedTuple):
    groups: tuple[Group, ...]
    clients: tuple[Client, ...]
    orders: Orders
    delays_left: int
    in_flight: frozenset = frozenset()
    has_lost_in_turn: bool = False


def replaced(items, index, item):
    return (*items[:index], item, *items[index + 1 :])


@cache
def replay(call, number, attempt, answers):
    """Return the program's next request and None, or None and what it has returned."""
    program = call.program(number, attempt)
    try:
        request = next(program)
        for answer in answers:
            request = program.send(answer)
    except StopIteration as end:
        return None, end.value
    return request, None


@cache
def execute(groups, request):
    number, method, *arguments = request
    group, answer = getattr(groups[number], method)(*arguments)
    return replaced(groups, number, group), answer


@cache
def store_after_resolving(groups):
    for call in RESOLVERS:
        answers = ()
        while request := replay(call, None, None, answers)[0]:
            groups, answer = execute(groups, request)
            if answer == WAIT:  # only the brake or a turn can cause this, and both run out
                groups = tuple(group._replace(is_braking=False, turns=()) for group in groups)
            else:
                answers += (answer,)
    return frozendict({key: value for group in groups for key, value in group.data.items()})


RESOLVERS = [resolver(group) for group in range(GROUPS)]


def outcomes(world, request):
    """Yield each world and answer that the request may lead to."""
    if request[0] == CHOOSE:
        yield from ((world, choice) for choice in request[1:])
        return
    groups, answer = execute(world.groups, request)
    yield world._replace(groups=groups), answer
    if world.delays_left and request[1] in MAY_BE_DELAYED and request[2] is not None:
        delayed = world._replace(delays_left=world.delays_left - 1, in_flight=world.in_flight | {request})
        yield delayed, NO_ANSWER
        if request[1] == "decide":  # the client knows that it has never reached a leader
            yield world._replace(delays_left=world.delays_left - 1), REFUSED
        if not rules.holds("once"):
            yield delayed._replace(groups=groups), answer


def after_answer(world, number, attempt, answer):
    client = world.clients[number]
    call, orders, answers = client.calls[0], world.orders, (*client.answers, answer)
    if call.meaning and client.attempt is None:
        orders = after_start(orders, (number, call))
    request, result = replay(call, number, attempt, answers)
    if request:
        client = Client(client.calls, attempt, answers)
    elif isinstance(result, Attempt):
        client = Client(client.calls, result)
    else:
        client = Client(client.calls[1:])
        if call.meaning:
            orders = after_return(orders, (number, call), result)
        if call.must_succeed and result == NO_EFFECT:
            world = world._replace(has_lost_in_turn=True)
    return world._replace(clients=replaced(world.clients, number, client), orders=orders)


def steps(world):
    """Yield each next world, and the step that leads to it."""
    for request in world.in_flight:
        groups, answer = execute(world.groups, request)
        yield world._replace(groups=groups, in_flight=world.in_flight - {request}), ("the network", request, answer)
    for number, client in enumerate(world.clients):
        if client.calls:
            call = client.calls[0]
            attempt = client.attempt or call.first_attempt
            request, _ = replay(call, number, attempt, client.answers)
            for after, answer in outcomes(world, request):
                following = after if answer == WAIT else after_answer(after, number, attempt, answer)
                yield following, (call.name, request, answer)


def first_world(scenario):
    store = frozendict(scenario.store)
    groups = tuple(Group(select(store, str(number))) for number in range(GROUPS))
    for number, (call, *_) in enumerate(scenario.clients):
        for group, turn in turns_of(number, call.first_attempt).items():
            if group in call.first_attempt.held:
                groups, _ = execute(groups, (group, "take_turn", turn))
    clients = tuple(Client(tuple(calls)) for calls in scenario.clients)
    return World(groups, clients, first_orders(store), scenario.delays)


def explore(build_scenario, without=None):
    """Return the number of states that were visited, and a fault or None. `without` names a rule to disable."""
    rules.disabled = without
    try:
        return search(build_scenario())
    finally:
        rules.disabled = None
        for function in (replay, execute, store_after_resolving, after_start, after_return):
            function.cache_clear()


def search(scenario):
    worlds = [first_world(scenario)]
    numbers, reached_by, predecessors = {worlds[0]: 0}, {}, defaultdict(list)

    def fault(kind, number):
        run = []
        while number:
            number, (name, request, answer) = reached_by[number]
            run.append(f"{name}: {request[1]} in group {request[0]} -> {answer}")
        return len(worlds), Fault(kind, run[::-1])

    for number, world in enumerate(worlds):  # the list grows meanwhile
        if store_after_resolving(world.groups) not in world.orders.stores:
            return fault("order", number)
        if world.has_lost_in_turn:
            return fault("lost", number)
        for following, step in steps(world):
            if (next_number := numbers.setdefault(following, len(worlds))) == len(worlds):
                worlds.append(following)
                reached_by[next_number] = number, step
            predecessors[next_number].append(number)

    if scenario.must_finish:
        unexplored = [n for n, world in enumerate(worlds) if not any(client.calls for client in world.clients)]
        stuck = set(range(len(worlds))).difference(unexplored)
        while unexplored:
            found = stuck.intersection(predecessors[unexplored.pop()])
            stuck -= found
            unexplored += found
        if stuck:
            return fault("stuck", min(stuck))
    return len(worlds), None
