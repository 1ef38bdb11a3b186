"""Ways to act at the single steps of a commit over groups."""

import asyncio
import contextlib
from unittest import mock

from tenure._wire import two_phase_commit
from tenure.errors import OutcomeUnknown


@contextlib.contextmanager
def intercepting(store, handle, *, with_probes=False):
    """Pass each step of `store` to `await handle(group, step, send)`. Yields a list of the (group, step) pairs."""
    steps = []
    store._groups.decider_versions.clear()  # after an earlier test they may be too old, which costs a second attempt
    store._groups.contended = None  # so that the highest group decides

    def replacements(group, original, original_async):
        async def send_async(request, timeout_s):
            if request[0] != two_phase_commit.LANGUAGE or (
                request == two_phase_commit.PROBE_REQUEST and not with_probes
            ):
                return await original_async(request, timeout_s)
            steps.append((group, request[1]))
            return await handle(group, request[1], lambda: original_async(request, timeout_s))

        def send(request, timeout_s):
            return (
                asyncio.run(send_async(request, timeout_s))
                if request[0] == two_phase_commit.LANGUAGE
                else original(request, timeout_s)
            )

        return {"send": send, "send_async": send_async}

    with contextlib.ExitStack() as stack:
        for group, backend in enumerate(store._groups.backends):
            stack.enter_context(mock.patch.multiple(backend, **replacements(group, backend.send, backend.send_async)))
        yield steps


def at_step(store, step, action, *, after=False):
    """Call `action` in a thread, once, just before or after a step."""
    actions = [action]

    async def handle(group, current, send):
        is_due = current == step and actions
        if is_due and not after:
            await asyncio.to_thread(actions.pop())
        answer = await send()
        if is_due and after and actions:
            await asyncio.to_thread(actions.pop())
        return answer

    return intercepting(store, handle)


def dying(store, last_step):
    """Let `last_step` be the last one that reaches a group, and lose its answer."""
    has_died = False

    async def handle(group, step, send):
        nonlocal has_died
        if not has_died:
            answer = await send()
            if not (has_died := step == last_step):
                return answer
        raise OutcomeUnknown("lost")

    return intercepting(store, handle)


def parts_in(store):
    return [
        two_phase_commit.decode_list(backend.send(two_phase_commit.LIST_REQUEST, None))
        for backend in store._groups.backends
    ]


def transfer(source, target):
    return lambda tx: (tx.increment(source, -1), tx.increment(target))
