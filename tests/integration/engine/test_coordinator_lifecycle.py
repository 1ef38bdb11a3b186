"""A coordinator's leadership callbacks and shutdown."""

import asyncio

import pytest
from tests.harness.waiting import wait_until

from tenure.coordinator import Coordinator
from tenure.engine import State
from tenure.errors import Closed, InvalidArgument


def test_leadership_changes_are_reported_in_order(three, caplog):
    members = {id: Coordinator(engine) for id, engine in three.engines.items()}
    seen = {id: [] for id in members}
    members[1].on_leadership_change(lambda leads: 1 / 0)
    for id, member in members.items():
        member.on_leadership_change(seen[id].append)
    wait_until(lambda: seen == {1: [True], 2: [], 3: []})
    for target in (2, 1, 2, 1):
        three.leading_engine().transfer_leadership(target)
    wait_until(lambda: len(seen[1]) == 5 and len(seen[2]) == 4)
    members[1].close()
    assert seen[1] == [True, False] * 3
    assert seen[2][:4] == [True, False] * 2
    assert "ZeroDivisionError" in caplog.text


def test_a_callback_may_send_a_command_and_can_be_unregistered(three):
    member, answers = Coordinator(three.engines[2], close_engine=False), []
    unregister = member.on_leadership_change(lambda leads: answers.append(member.dispatch(b"a=1").index))
    three.leading_engine().transfer_leadership(2)
    wait_until(lambda: answers)
    unregister()
    unregister()
    after_close, witness = [], []
    member.on_leadership_change(after_close.append)
    assert after_close == [True], "a leader is told at once"
    member.close()
    Coordinator(three.engines[2]).on_leadership_change(witness.append)
    three.leading_engine().transfer_leadership(1)
    wait_until(lambda: witness == [True, False])
    assert (len(answers), after_close) == (1, [True])


def test_coroutine_function_is_rejected_as_a_callback(one):
    async def callback(leads):
        pass

    with pytest.raises(InvalidArgument, match="plain function"):
        Coordinator(one.engines[1]).on_leadership_change(callback)


@pytest.mark.parametrize("close_engine", [True, False])
def test_async_with_closes_the_coordinator(one, close_engine):
    async def use():
        async with Coordinator(one.engines[1], close_engine=close_engine) as member:
            await member.aio.dispatch(b"a=1")
        await member.aio.close()
        member.close()
        with pytest.raises(Closed):
            await member.aio.dispatch(b"a=2")

    asyncio.run(use())
    assert (one.engines[1].state is State.CLOSED) == close_engine


def test_registering_a_callback_on_a_closed_engine_raises(one):
    member = Coordinator(one.engines[1])
    one.stop(1)
    for register in (member.on_leadership_change, member.engine.register_leader_loss_callback):
        with pytest.raises(Closed):
            register(print)
