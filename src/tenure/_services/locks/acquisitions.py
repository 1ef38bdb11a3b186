"""`Acquisition`: one attempt to hold a lock. It builds the requests, and tracks how long the lock is safely held.

A lock's *options* are its validated arguments, and a *block* is the code that runs while the lock is held. For each
acquisition, the group stores a random *holder id* and a *note* that names the holding process. `Renewals` renews the
lock on the background thread. Elections, semaphores and ephemeral keys are built from locks; see `lock_names`.
"""

import asyncio
import logging
import math
import secrets
import time
from functools import cached_property
from typing import Literal
lazy from collections.abc import Generator

from tenure._api import problems
from tenure._api.activity import activity_of, count
from tenure._api.codec import locks
from tenure._api.commands import checked_ttl_ms, duration_ms, is_unrecognized, store_full
from tenure._api.cross_group.turn_ranges import TURN_PREFIX
from tenure._api.holders import own_note
from tenure._api.lock_names import EPHEMERAL_PREFIX, ROLE_PREFIX, SEMAPHORE_PREFIX, split_stored_name
from tenure._api.retries import mark_as_retry
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import this_process
from tenure._process.waiting import Flag, Notifier
from tenure._services.locks.restores import PAUSED_ANSWER, grants_paused, is_failover_pause
from tenure._wire.varints import encode_varint
from tenure.config import refuse
from tenure.errors import (
    Closed,
    InvalidArgument,
    LockHeld,
    LockLost,
    LockNotHeld,
    OutcomeUnknown,
    Refused,
    TenureError,
    Timeout,
)
lazy from tenure._api.backend import Backend
lazy from tenure._services.locks.blocks import Block
lazy from tenure.config import Duration

logger = get_logger("tenure.locks")

# The fraction of the TTL that a holder can rely on, even if its clock runs 1/8 slow and the leader's runs 1/8 fast.
SAFE_TTL_FRACTION = 7 / 9
RENEWALS_PER_TTL = 6  # the number of renewals within the safe part of the TTL
MAX_NAME_BYTES = 1000
GRACE_S = 1.0  # extra time for the group to answer after the lock's timeout has passed
# When a long wait reaches its deadline, allow this long for the leader's timeout response. Part of `GRACE_S`.
TIMEOUT_REPLY_GRACE_S = 0.25
# Appended to a note to signal support for the reply `DISMISSED_ANSWER`; see `_store/locks.pxd`.
RETRIES_IF_DISMISSED = b"\n"
DISMISSED_ANSWER = b"\x80\0"
FULL_ANSWER = b"\x80\x80\0"  # the store has no memory for an ephemeral key
# How often to check the clock while waiting. Needed because timers stop while the machine is suspended.
STEP_S = 0.25
NOT_RENEWED = "no renewal was confirmed in time. The group was unreachable, or this process was paused"
NOT_WRITTEN = "nothing was written"
RAISE_LEVEL_HINT = (
    "upgrade all members and wait for `upgrade_trial_s` to elapse. With PostgreSQL, upgrade all instances and run "
    "`tenure postgresql upgrade`"
)

# Yields (request, timeout) pairs, and receives either the group's answer or the error from sending the request.
type Steps = Generator[tuple[bytes, float | None], bytes | TenureError]


class LockOptions:
    """A lock's validated arguments, and the renewal intervals derived from its TTL.

    Attributes:
        notifier: wakes waiting threads and tasks when an acquisition with these options is lost or has ended.
        size: the semaphore's size, which the leader enforces for a permit; 0 for any other lock.
        value: the value with which an ephemeral key is acquired; None for any other lock.
    """

    __slots__ = ("backend", "name", "notifier", "releases_on_death", "size", "ttl_ms", "value")

    def __init__(self, backend: Backend, name: bytes, ttl: Duration, *, release_on_death: bool = False) -> None:
        if not isinstance(release_on_death, bool):
            raise refuse("release_on_death", f"expected True or False, not {release_on_death!r}")
        if len(name) > MAX_NAME_BYTES and name.startswith(EPHEMERAL_PREFIX):
            raise refuse("key", f"an ephemeral key must be at most {MAX_NAME_BYTES - len(EPHEMERAL_PREFIX)} bytes")
        if len(name) > MAX_NAME_BYTES:
            kind, limit = (
                ("role", MAX_NAME_BYTES - len(ROLE_PREFIX))
                if name.startswith(ROLE_PREFIX)
                else ("lock", MAX_NAME_BYTES)
            )
            raise InvalidArgument(f"name: a {kind}'s name must be at most {limit} bytes", field="name")
        if name.startswith(TURN_PREFIX):  # `require` would not check such a lock
            raise refuse("name", f"names that begin with {TURN_PREFIX!r} are reserved for the turns of transactions")
        self.backend = backend
        self.name = name
        self.ttl_ms = checked_ttl_ms("ttl", duration_ms("ttl", ttl))
        if name.startswith(EPHEMERAL_PREFIX):
            # The key belongs to its lock while their expiries are equal. Without this, a `set` with the same TTL, in
            # the millisecond of a renewal, would pass for the holder's own write.
            self.ttl_ms = max(1, self.ttl_ms - 1)
        self.releases_on_death = release_on_death
        self.notifier = Notifier()
        self.size = 0
        self.value: bytes | None = None

    def __str__(self) -> str:
        kind, name = split_stored_name(self.name)
        return f"the {kind} {name.decode(errors='replace')!r}"

    @property
    def safe_ttl_s(self) -> float:
        """How long the lock is guaranteed to be held, measured from when a successful request was sent."""
        # Not computed in advance, because asking for its traits opens a store that Django has deferred.
        return min(self.ttl_ms / 1000, self.backend.traits.longest_safe_ttl_s) * SAFE_TTL_FRACTION

    @property
    def renew_interval_s(self) -> float:
        """The time between two renewals."""
        return self.safe_ttl_s / RENEWALS_PER_TTL

    @property
    def belongs_to_semaphore(self) -> bool:
        """Whether the lock is a semaphore's permit or queue."""
        return self.name.startswith(SEMAPHORE_PREFIX)

    @property
    def family(self) -> bytes:
        """The name prefix shared by all of a semaphore's locks, or the full name for any other lock."""
        return self.name.rpartition(b"\0")[0] if self.belongs_to_semaphore else self.name

    @property
    def takeover_cause(self) -> str:
        """Why the leader may say that an acquisition no longer holds the lock."""
        edits = "" if self.value is None else " another client deleted it, replaced it or changed its TTL,"
        return f"it expired, an operator revoked it,{edits} or the store went back in time, as after a restore"

    def not_held(self, cause: str, effect: str = NOT_WRITTEN) -> LockNotHeld:
        """Return the error for a call that requires this lock."""
        subject = f"a permit of {self}" if self.belongs_to_semaphore else self
        return LockNotHeld(f"{effect}, because {subject} is not held: {cause}. Acquire it, and start over")

    def held(self) -> LockHeld:
        """Return the `LockHeld` error for a caller that did not get the lock."""
        cause = f"{self} is full" if self.belongs_to_semaphore else f"another client holds {self}"
        return LockHeld(f"{cause}: try again later, or pass a longer `timeout`")


class Acquisition:
    """One attempt to hold a lock. The caller acquires and releases the lock, and the background thread renews it.

    Attributes:
        block: the code that holds the lock or waits for it.
        token: the fencing token, higher than that of every earlier holder.
        valid_until: the time until which the lock is guaranteed to be held; 0 before it is granted and after `end`.
        expires_at: when the lock's TTL ends, as far as this process knows; 0 before it is granted.
        renew_at: when the next renewal is due.
        may_be_held: whether the group may list this acquisition as the holder or as a waiter.
        is_store_closing: whether the store is closing.
        was_warned: whether we have already warned that the holder is waiting for its own lock.
        seen_restore: the token of the latest restore that this process has learned of; see `restores`.
        survived_restore: what `seen_restore` was when the latest successful renewal was sent.
    """

    def __init__(self, options: LockOptions, block: Block) -> None:
        self.options = options
        self.block = block
        self.here = this_process().here
        self.holder = secrets.randbits(64)
        self.token = 0
        self.valid_until = self.expires_at = 0.0
        self.renew_at = math.inf
        self.may_be_held = True
        self.is_store_closing = False
        self.was_warned = False
        self.seen_restore = self.survived_restore = 0
        # wall-clock times, used only with `counts_wall_clock`.
        self._wall_requested_at = self._wall_valid_until = math.inf
        self._lost = False
        self._loss_cause: str | None = None
        self._end_cause = "it was released"
        self._loss_unreported = {None: True}

    def request(self, kind: int, wait_ms: int = 0, note: bytes = b"") -> bytes:
        """Build the request to acquire (`locks.ACQUIRE`), renew (`RENEW`) or release (`RELEASE`) the lock."""
        options, value = self.options, self.options.value
        if value is not None and kind != locks.ACQUIRE:
            value = b"" if kind == locks.RENEW else None  # see `_store/locks.pxd`
        elif options.size and kind == locks.ACQUIRE:
            value = encode_varint(options.size)
        return locks.encode(kind, options.name, self.holder, options.ttl_ms, wait_ms, note, value)

    @cached_property
    def name_and_holder(self) -> bytes:
        """This lock's part of a request that renews many. Valid only after the grant, which fixes the holder id."""
        return encode_varint(len(self.options.name)) + self.options.name + encode_varint(self.holder)

    def cancellation_request(self) -> bytes:
        """Build the request that cancels this acquisition's earlier requests, which may still be in flight.

        Once this request is answered, no earlier one can acquire the lock. The cancelling request may itself hold the
        lock for 1 ms.
        """
        size = encode_varint(self.options.size) if self.options.size else None
        return mark_as_retry(locks.encode(locks.ACQUIRE, self.options.name, self.holder, 1, 0, own_note(), size))

    def release_on_death(self, *, is_wanted: bool) -> None:
        """Register or unregister the request that releases the lock if this process dies.

        Does nothing unless the lock was made with `release_on_death`.
        """
        if self.options.releases_on_death:
            self.options.backend.release_on_death(self.request(locks.RELEASE), is_wanted=is_wanted)

    # ------------------------------------------------------------------------------------------------------- acquiring

    def acquire(self, deadline: float) -> None:
        """Acquire the lock, or raise `LockHeld` if another client still has it at `deadline`."""
        steps, send = self._acquire_steps(deadline), self.options.backend.send
        step: tuple[bytes, float | None] | None = next(steps)
        while step is not None:
            try:
                answer: bytes | TenureError = send(*step)
            except TenureError as error:
                answer = error
            step = next_step(steps, answer)

    async def acquire_async(self, deadline: float) -> None:
        """The asyncio version of `acquire`."""
        steps, send = self._acquire_steps(deadline), self.options.backend.send_async
        step: tuple[bytes, float | None] | None = next(steps)
        while step is not None:
            try:
                answer: bytes | TenureError = await send(*step)
            except TenureError as error:
                answer = error
            step = next_step(steps, answer)

    def _acquire_steps(self, deadline: float) -> Steps:
        note, is_in_doubt, began = own_note() + RETRIES_IF_DISMISSED, False, now_s()
        ends_at = max(deadline, began) + GRACE_S
        if ends_at != math.inf:  # a short timeout limits the wait for other holders, but must outlast an election
            backend = self.options.backend
            ends_at = max(ends_at, began + min(backend.failover_s, backend.default_timeout_s))
        granted_to, granted, wall_sent_at = -1, 0.0, 0.0
        wait_expired = False
        self.release_on_death(is_wanted=True)
        while True:
            sent_at = self.start_request()
            left_s = max(0.0, deadline - sent_at)  # the leader decides when the wait times out
            wait_ms = locks.WAIT_FOREVER_MS if left_s * 1000 >= locks.WAIT_FOREVER_MS else math.ceil(left_s * 1000)
            is_long = left_s > 2 * TIMEOUT_REPLY_GRACE_S
            answer = yield (
                self.request(locks.ACQUIRE, wait_ms, note),
                left_s + TIMEOUT_REPLY_GRACE_S if is_long else ends_at - sent_at,
            )
            if isinstance(answer, TenureError):
                is_in_doubt |= isinstance(answer, OutcomeUnknown | Closed)
                # The leader should have reported a timeout by now. Either there is an outage, or the wait restarted
                # when the leader or member process changed. Send a release request to find out which.
                if is_long and isinstance(answer, Timeout | OutcomeUnknown) and now_s() >= deadline:
                    released = yield self.request(locks.RELEASE), ends_at - now_s()
                    if isinstance(released, bytes):
                        wait_expired = not locks.decode(released)
                        self._change_holder()
                        continue
                self.may_be_held = is_in_doubt
                if wait_expired and isinstance(answer, Timeout | OutcomeUnknown) and not is_failover_pause(answer):
                    raise self.options.held() from answer  # the group is merely slow
                if self.options.value is not None and is_unrecognized(answer):
                    message = f"the store's feature level does not support ephemeral keys yet: {RAISE_LEVEL_HINT}"
                    raise Refused(message, reason="older_member") from answer
                raise answer
            if answer == DISMISSED_ANSWER:
                self._change_holder()
                continue
            if not self._record_token(answer):
                self.may_be_held = False
                if answer == PAUSED_ANSWER:
                    raise grants_paused(self.options)
                raise store_full() if answer == FULL_ANSWER else self.options.held()
            # If this holder id was granted the lock before, the answer may be a replay that did not renew the lock.
            if granted_to != self.holder:
                if now_s() < sent_at + self.options.renew_interval_s:
                    break
                granted_to, granted, wall_sent_at = self.holder, sent_at, self._wall_requested_at
            is_in_doubt = True
            sent_at = self.start_request()  # the time of the grant is unknown, so renew the lock to get a known expiry
            answer = yield self.request(locks.RENEW), min(ends_at - sent_at, max(GRACE_S, self.options.safe_ttl_s))
            if isinstance(answer, TenureError):
                if not answer.retryable and not isinstance(answer, OutcomeUnknown):
                    raise answer
                if now_s() < deadline:
                    # Retrying with the same id renews the lock if we still hold it, and otherwise waits for it.
                    continue
                if now_s() + self.options.renew_interval_s >= granted + self.options.safe_ttl_s:
                    raise answer
                # Time has run out, but the original grant is still valid.
                sent_at, self._wall_requested_at = granted, wall_sent_at
                break
            if self._record_token(answer):
                break
            self._change_holder()
        self.record_grant(sent_at, self.options.safe_ttl_s)

    def _change_holder(self) -> None:
        """Switch to a new holder id, since the leader may answer a request with the old id by replaying a response."""
        self.release_on_death(is_wanted=False)
        self.holder = secrets.randbits(64)
        # Check after switching ids, since a concurrent `close` may have released only the old one.
        if self.is_store_closing:
            self.may_be_held = False
            raise self.options.held()
        self.release_on_death(is_wanted=True)

    def _record_token(self, answer: bytes) -> bool:
        token = locks.decode(answer)
        self.token = token or self.token
        return token != 0

    def start_request(self) -> float:
        """Record that an acquire or renew request is about to be sent. Returns the time to pass to `record_grant`."""
        if self.options.backend.traits.counts_wall_clock:
            self._wall_requested_at = time.time()
        return now_s()

    def record_grant(self, sent_at: float, safe_ttl_s: float) -> None:
        """Record that the group granted or renewed the lock, in reply to a request sent at the time `sent_at`.

        `safe_ttl_s` is that of the lock's options. A batch of renewals computes it once.
        """
        self._wall_valid_until = self._wall_requested_at + safe_ttl_s
        self.valid_until = sent_at + safe_ttl_s
        self.expires_at = sent_at + self.options.ttl_ms / 1000
        self.renew_at = sent_at + safe_ttl_s / RENEWALS_PER_TTL

    def record_restore(self, token: int) -> None:
        """Make a renewal due at once, if the restore with this token may have undone the grant or a renewal."""
        if token > max(self.token, self.survived_restore):
            self.seen_restore, self.renew_at = token, now_s()

    # ---------------------------------------------------------------------------------------------- required by commits

    def proof(self) -> tuple[bytes, int, int]:
        """Return the name, token and holder id by which the leader checks that this acquisition holds the lock."""
        self.check_held()
        return self.options.name, self.token, self.holder

    def check_held(self, effect: str = NOT_WRITTEN) -> None:
        """Raise `LockNotHeld` if this process already knows that it does not hold the lock.

        A closing store sets `lost` without a cause. Its blocks may still finish their writes, so the leader decides.
        """
        if not self.here[0]:
            raise self.options.not_held("it belongs to the process from which this one was forked", effect)
        if not self.valid_until:
            raise self.options.not_held(self._end_cause if self.token else "it was never acquired", effect)
        if self._loss_cause is not None:
            raise self.options.not_held(self._loss_cause, effect)

    def record_refusal(self, backend: Backend | None) -> LockNotHeld:
        """Record that `backend` has refused a commit that required this acquisition, and return the error."""
        if not self.valid_until:
            return self.options.not_held(f"{self._end_cause} before the commit")
        if backend != self.options.backend:  # this may be an unrelated store, so the lock may still be held
            return self.options.not_held(f"it was acquired in another store, {self.options.takeover_cause}")
        self.lose(self.options.takeover_cause)
        return self.options.not_held(self.options.takeover_cause)

    # ------------------------------------------------------------------------------------------------ loss and release

    def is_lost(self) -> bool:
        """Whether another client may hold the lock by now. Once true, it stays true."""
        if not self._lost and self.valid_until and (not self.here[0] or self._is_expired()):
            self._loss_cause, self._lost = NOT_RENEWED, True
        return self._lost

    def _is_expired(self) -> bool:
        return self.valid_until <= now_s() or (
            self._wall_valid_until != math.inf and self._wall_valid_until <= time.time()
        )

    def needs_renewals(self) -> bool:
        """Whether the lock was granted, and has been neither released nor marked as lost."""
        return bool(self.valid_until) and not self._lost

    def is_over(self) -> bool:
        """Whether the acquisition's block has ended, or was inherited from the parent process in a fork."""
        return not self.here[0] or not self.block.is_open()

    def lose(self, cause: str | None) -> None:
        """Mark the lock as lost, and wake its holder. The first call also logs and reports `cause`, if there is one."""
        if not self._lost:
            self._loss_cause = cause
        self._lost = True
        self.options.notifier.notify()
        if self._loss_unreported.pop(None, False) and cause is not None:
            count(activity_of(self.options.backend).locks_lost)
            message = self._describe_loss(cause)
            problems.log(logger, logging.WARNING, "%s", message)
            problems.report(self.options.backend, "lock_lost", self.options.family, message, lasting=False)

    def _describe_loss(self, cause: str) -> str:
        if cause == NOT_RENEWED and self.options.ttl_ms / 1000 > self.options.backend.traits.longest_safe_ttl_s:
            cause += ". To let a lock outlast a longer outage, raise `failover_pause_s` to its `ttl` in all processes"
        return f"{self.options} was lost while in use, so another client may have held it: {cause}"

    def loss_error(self) -> LockLost | None:
        """Return the error for a `with` block that is about to end, or None if the lock has protected the block.

        Losing a role is the usual way for its block to end. Closing the store sets `lost` before the lock is gone.
        """
        if not self.here[0] or not self.valid_until or self.options.name.startswith(ROLE_PREFIX):
            return None
        if (cause := self._loss_cause or (NOT_RENEWED if self._is_expired() else None)) is None:
            return None
        return LockLost(f"{self._describe_loss(cause)}. Check what the block has changed")

    def mark_lost_if_expired(self) -> bool:
        """Mark the lock as lost if no renewal was confirmed in time. Returns whether the lock is lost."""
        if self._lost or (self.valid_until and self._is_expired()):
            self.lose(NOT_RENEWED)
        return self._lost

    def disown(self) -> None:
        """Leave the lock to a ticket, and set `lost` without a report.

        With another holder id, no request that this process builds later can release the lock, whichever thread has
        decided to send it.
        """
        self._end_cause = "it was detached"
        self.lose(None)
        self.holder, self.may_be_held = secrets.randbits(64), False

    def end(self, *, has_failed: bool = False) -> None:
        """Record that the acquisition's block has ended, so that renewals stop. Does not release the lock.

        A block that has failed, as after a timeout or a cancellation, may leave work behind. That work sees `lost`.
        """
        self.mark_lost_if_expired()
        self.valid_until = 0.0
        if has_failed:
            self.lose(None)
        self.options.notifier.notify()

    @property
    def release_timeout_s(self) -> float:
        """The timeout for the request that releases the lock: a third of the TTL."""
        return self.options.ttl_ms / 3000


def next_step(steps: Steps, answer: bytes | TenureError) -> tuple[bytes, float | None] | None:
    try:
        return steps.send(answer)
    except StopIteration:
        return None
    finally:
        del answer  # avoid a reference cycle between an error and this frame


class Loss(Flag):
    """An event that is set when the lock may be lost. `is_set` checks the clock, so it is accurate after a pause.

    Attributes:
        acquisition: the acquisition being monitored, or None if the lock has not been acquired yet.
    """

    def __init__(self, options: LockOptions, acquisition: Acquisition | None) -> None:
        super().__init__()
        self._notifier = options.notifier
        self.acquisition = acquisition

    def is_set(self) -> bool:
        """Whether another client may hold the lock by now."""
        return self._is_set or (self.acquisition is not None and self.acquisition.is_lost())

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the lock is no longer guaranteed to be held."""
        deadline = math.inf if timeout is None else now_s() + timeout
        while not self._notifier.wait_for(self.is_set, min(deadline - now_s(), clock_check_delay_s(self.acquisition))):
            if now_s() >= deadline:
                return False
        return True


class AsyncLoss(asyncio.Event):
    """An `asyncio.Event` that is set once the lock may be lost. Like `Loss`, but any event loop may wait for it."""

    def __init__(self, options: LockOptions, acquisition: Acquisition | None) -> None:
        super().__init__()
        self._notifier = options.notifier
        self.acquisition = acquisition

    def is_set(self) -> bool:
        """Whether another client may hold the lock by now."""
        return super().is_set() or (self.acquisition is not None and self.acquisition.is_lost())

    def set(self) -> None:
        """Set the event, and wake its waiters on all event loops."""
        super().set()
        self._notifier.notify()

    async def wait(self) -> Literal[True]:
        """Wait until the lock is no longer guaranteed to be held."""
        while not await self._notifier.wait_for_async(self.is_set, clock_check_delay_s(self.acquisition)):
            pass
        return True


def clock_check_delay_s(acquisition: Acquisition | None) -> float:
    left_s = 0.0 if acquisition is None else acquisition.valid_until - now_s()
    return min(left_s, STEP_S) if left_s > 0 else STEP_S
