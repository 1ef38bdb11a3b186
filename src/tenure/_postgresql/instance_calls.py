"""Blocking and asyncio calls into an `Instance`, the object that serves a PostgreSQL store on the background thread.

A signal or a cancellation may interrupt these functions at any point.
"""

import contextlib
import copy

from tenure._postgresql.calls import Call, timeout_error
from tenure._process.background import Overdue, background
from tenure._process.clock import now_s
from tenure._process.waiting import Notifier
from tenure.errors import TenureError, Timeout
lazy from tenure._postgresql.instance import Instance

# How long a timed-out call waits for its request to be cancelled. Calls must return within 0.2 s of their timeout.
GRACE_S = 0.15
OPEN_TIMEOUT_S = 3.0  # `open` stops waiting after this long without progress
CLOSE_TIMEOUT_S = 30.0  # how long `close` waits for pending writes and a snapshot


def submit_and_wait(instance: Instance, request: bytes, timeout_s: float, *, is_read: bool) -> bytes:
    """Submit an encoded request to the instance, and wait up to about `timeout_s` seconds for the answer.

    An empty request only waits until the local copy of the store is up to date.
    """
    notifier, helper = Notifier(), background()
    call = Call(request, notifier.notify, is_read=is_read)
    try:
        helper.post(instance.add, call)
        if not helper.wait_for(notifier, call.is_over, timeout_s) and not call.withdraw():
            helper.post(instance.forsake, call)
            helper.wait_for(notifier, call.is_over, GRACE_S)
        return result_of(call, instance)
    finally:
        if not call.is_over():
            call.withdraw()
            helper.post(instance.forsake, call)


async def submit_and_wait_async(
    instance: Instance, request: bytes, timeout_s: float, *, is_read: bool, leases: int = 0
) -> bytes:
    """The asyncio form of `submit_and_wait`.

    `leases` is a bit mask that selects the `read_mostly` key prefixes to request read leases for. While a lease is
    valid, keys with that prefix can be read from memory without querying PostgreSQL.
    """
    notifier, helper = Notifier(), background()
    call = Call(request, notifier.notify, is_read=is_read, leases=leases)
    try:
        helper.post(instance.add, call)
        if not await helper.wait_for_async(notifier, call.is_over, timeout_s) and not call.withdraw():
            helper.post(instance.forsake, call)
            await helper.wait_for_async(notifier, call.is_over, GRACE_S)
        return result_of(call, instance)
    finally:
        if not call.is_over():
            call.withdraw()
            helper.post(instance.forsake, call)


def result_of(call: Call, instance: Instance) -> bytes:
    if isinstance(outcome := call.outcome, bytes):
        return outcome
    if outcome is None:  # if a signal handler forked mid-call, the child must assume that the parent sent the request
        raise timeout_error(instance.diagnosis(), is_sent=not call.withdraw() or not instance.here[0])
    if type(outcome) is Timeout and call.is_abandoned:
        raise timeout_error(instance.diagnosis(), is_sent=False)
    raise copy.copy(outcome)  # the original's traceback would lead back to `call`, and keep the request in memory


def await_first_copy(instance: Instance) -> None:
    """Block until the instance has loaded its local copy of the store, or until loading fails or stalls.

    Configuration errors, such as a wrong password, are raised. Outages are not.
    """
    notifier, helper = Notifier(), background()
    call = Call(b"", notifier.notify, is_read=True)
    progress, deadline = -1, now_s()
    try:
        helper.post(instance.add, call)
        while not helper.wait_for(notifier, call.is_over, 0.01) and instance.last_error is None:
            if progress != (progress := instance.tables.statements):
                deadline = now_s() + OPEN_TIMEOUT_S
            elif now_s() > deadline:
                break
    finally:
        helper.post(instance.forsake, call)
    if isinstance(call.outcome, TenureError) and not isinstance(call.outcome, Timeout):
        raise call.outcome
    if (failure := instance.last_error) is not None and failure.error is not None and failure.is_lasting:
        raise failure.error(f"{instance.terms.address}: {failure}")


def close_instance(instance: Instance, timeout_s: float) -> None:
    """Wait up to `timeout_s` seconds for pending writes and snapshots, then close the instance."""
    helper = background()
    try:
        with contextlib.suppress(Overdue, RuntimeError):
            if timeout_s > 0:
                helper.run(instance.finish, timeout_s)
            helper.run(instance.close, 1.0)
            return
    except BaseException:
        helper.start(instance.close)
        raise
    helper.start(instance.close)
