"""Every call ends promptly and truthfully, whatever happens to its member or to the leader.

A call may succeed only if it took effect exactly once, be refused only if it never takes effect, and have an unknown
outcome only if its member cannot know. No call can time out, because its timeout is longer than any wait of the test.
"""

import contextlib
import itertools
import time

import pytest
from tests.harness.small_disk import mounted_tmpfs

from tenure.engine import State
from tenure.errors import Closed, MemberFailed, OutcomeUnknown, Refused

from . import changes
from .calls import PAUSE_S, Acquisition, ConnectionLostError, LearnerAddition, Pop, Writes
from .scenes import FOLLOWER, LEADER, ClassScene, StoreScene

CHANGES = (
    changes.full_disk,
    changes.removed_directory,
    changes.command_raises,
    changes.close,
    changes.kill,
    changes.deposition,
    changes.demotion,
    changes.installed_snapshot,
)
# Before the change, the victim's messages flow, or those to it are delayed (deaf), or those from it (mute).
MOMENTS = ("deaf", "mute", "flow")
# A failed follower waits five seconds for the leader's answers, and a silent connection is closed after a similar time.
ANSWERS_S = 2.5


def cases():
    """Yield every combination. CI runs one moment of each, and the release check runs the other two."""
    combinations = itertools.product(CHANGES, (StoreScene, ClassScene), (LEADER, FOLLOWER))
    for number, (change, kind, victim) in enumerate(combinations):
        if change is changes.command_raises and kind is StoreScene:
            continue
        for moment in MOMENTS:
            role = "leader" if victim == LEADER else "follower"
            yield pytest.param(
                kind,
                victim,
                change,
                moment,
                id=f"{'store' if kind is StoreScene else 'class'}-{role}-{change.__name__}-{moment}",
                marks=() if moment == MOMENTS[number % len(MOMENTS)] else pytest.mark.release,
            )


def delay_messages(scene, moment):
    """Leave a call of each series in flight, as well as the operator's calls."""
    side = {"mute": 0, "deaf": 1}.get(moment)
    scene.network.cut(
        *(link for link in scene.network.links_of(scene.victim) if side is not None and link[side] == scene.victim)
    )
    scene.start_operations()
    time.sleep(2 * PAUSE_S)
    if scene.victim == LEADER and moment == "mute":
        scene.start_transfer()
        time.sleep(PAUSE_S)


@pytest.mark.long(keep=10)
@pytest.mark.parametrize(("kind", "victim", "change", "moment"), list(cases()))
def test_pending_calls_end_promptly_and_truthfully(tmp_path, kind, victim, change, moment):
    disk = mounted_tmpfs(tmp_path / str(victim), 16 << 20) if change is changes.full_disk else contextlib.nullcontext()
    with disk, kind(tmp_path, victim) as scene:
        scene.start_calls()
        began = time.monotonic()
        delay_messages(scene, moment)
        change(scene)
        has_stopped = scene.engines[victim].state in (State.FAILED, State.CLOSED)
        may_not_know = has_stopped or (victim == LEADER and change is changes.installed_snapshot)
        if has_stopped:
            scene.note_stop()
            scene.wait_for(lambda call: call.has_ended or not call.is_on_victim)
            if victim == FOLLOWER and scene.engines[victim].state is State.FAILED:
                may_not_know = time.monotonic() - began > ANSWERS_S
            changes.elect_successor(scene)
        scene.wait_for_progress()
        scene.stop.set()
        scene.release()
        scene.wait_for(lambda call: call.has_ended)

        errors = {call: allowed_errors(call, has_stopped, may_not_know) for call in scene.calls if call.error}
        wrong = [call for call, allowed in errors.items() if not isinstance(call.error, allowed)]
        assert not wrong, "\n".join(map(repr, wrong))
        for call in scene.calls:
            call.check_effect(scene)


def allowed_errors(call, has_stopped, may_not_know):
    if not call.is_on_victim:
        return ()
    if isinstance(call, LearnerAddition) or call.name.startswith("transfer"):  # these are not forwarded to a new leader
        return (Refused, OutcomeUnknown) if may_not_know else (Refused,)
    refusals = (MemberFailed, Closed) if has_stopped else ()
    if isinstance(call, Writes | Acquisition | Pop) and may_not_know:
        return (*refusals, OutcomeUnknown)
    return (
        (*refusals, ConnectionLostError)
        if has_stopped and not isinstance(call, Writes | Acquisition | Pop)
        else refusals
    )
