"""Faults that strike at one step of a commit over groups."""

import inspect
import itertools
import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.faults import clocks, network, operations, processes
from tests.virtual_time.driver.faults.comparisons import cut_power_at_once, kill_at_once
from tests.virtual_time.driver.findings import counts, note
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS

from tenure._api.cross_group import two_phase_commit as client
from tenure._remote.backend import RemoteBackend
from tenure._wire import two_phase_commit
from tenure.coordinator._backend import MemberBackend
from tenure.engine import State
from tenure.engine._runtime.resolver import Resolver

LONGEST_WAIT_S = 5
STEPS = {getattr(two_phase_commit, name): name for name in ("PREPARE", "DECIDE", "FINISH", "RESOLVE", "LIST", "FORGET")}
CLIENT_STEPS = ("PREPARE", "validate", "DECIDE", "FINISH")
STEP_NAMES = (*STEPS.values(), "validate")
STRIKES = (
    kill_at_once,
    kill_at_once,
    cut_power_at_once,
    clocks.pause,
    clocks.pause,
    processes.restart,
    network.isolate,
    network.reset_connections,
    operations.transfer_leadership,
)
traps = {}  # by moment, such as "before DECIDE": a function that takes the sender's node


def set_trap(owner, name: str, step_of) -> None:
    original = getattr(owner, name)

    def spring(moment: str) -> None:
        if trap := traps.pop(moment, None):
            trap(world.current_node())

    async def call(*arguments, **options):
        spring(f"before {(step := step_of(*arguments))}")
        result = await original(*arguments, **options)
        spring(f"after {step}")
        return result

    def call_blocking(*arguments):
        spring(f"before {(step := step_of(*arguments))}")
        result = original(*arguments)
        spring(f"after {step}")
        return result

    setattr(owner, name, call if name.endswith("_async") or inspect.iscoroutinefunction(original) else call_blocking)


def step_of_request(request: bytes) -> str | None:
    return STEPS.get(request[1]) if request[0] == two_phase_commit.LANGUAGE else None


for owner, method in itertools.product((MemberBackend, RemoteBackend), ("send", "send_async")):
    set_trap(owner, method, lambda backend, request, timeout_s: step_of_request(request))
set_trap(Resolver, "_send", lambda resolver, group, request: step_of_request(request))
set_trap(client, "find_instant", lambda *_: "validate")


def interrupt_commit(run, victim, choices):
    """Wait for one step, and strike its sender or the leader of a group. Then do the same at a resolver's step."""
    if run.deployment in WITH_SEVERAL_GROUPS:
        for steps in (CLIENT_STEPS, ("RESOLVE", "FINISH", "LIST", "FORGET")):
            moment = f"{choices.choice(['before', 'after'])} {choices.choice(steps)}"
            strike_at(run, moment, choices.choice(STRIKES), choices)


def strike_at(run, moment: str, strike, choices, only_the_sender: bool = False) -> None:
    def trap(sender_node):
        group = choices.randrange(3)
        sender = [machine for machine in run.machines if machine.number == sender_node]
        leader = [one for one in run.members if one.is_up and one.engine.groups[group].state is State.LEADER]
        target = choices.choice([*sender * 2, *([] if only_the_sender else leader)] or run.members)
        note(f"{strike.__name__} strikes {target.number} {moment}")
        counts[f"faults {moment}"] += 1
        run.start_fault(strike, target, choices)
        time.sleep(choices.choice([0.0002, 0.0002, 0]))

    traps[moment] = trap
    world.wait_until(lambda: traps.get(moment) is not trap, LONGEST_WAIT_S)
    traps.pop(moment, None)
