"""Tickets, with which any process can renew, release and require a hold that its first holder has *detached*.

A ticket carries what the leader checks: the token, the holder id, and the suffix that a permit adds to its semaphore's
name. The name and the TTL always come from the object that the ticket is passed to. A client that presents a ticket can
therefore neither address another lock with it, nor choose a TTL. The checksum only serves to explain mistakes: the
holder id is the secret part.
"""

import copy
import re
import zlib

from tenure._api import tracing
from tenure._api.codec import locks
from tenure._services.locks.acquisitions import Acquisition, LockOptions
from tenure._services.locks.blocks import Block, Entry
from tenure._services.locks.renewals import renewals
from tenure.config import as_seconds, refuse
from tenure.errors import InvalidArgument
lazy from tenure._api.backend import Backend
lazy from tenure.config import Duration
lazy from tenure.errors import LockNotHeld

# The token, the holder id, the suffix and the checksum. A zero byte in the suffix would name another semaphore.
TICKET_PATTERN = re.compile(r"([0-9a-f]{16})([0-9a-f]{16})((?:(?!00)[0-9a-f]{2}){0,48})([0-9a-f]{8})")
NOT_DETACHED = "nothing was detached"


def encode_ticket(name: bytes, token: int, holder: int, suffix: bytes) -> str:
    """Return the ticket for the lock whose stored name is `name + suffix`."""
    text = f"{token:016x}{holder:016x}{suffix.hex()}"
    return f"{text}{zlib.crc32(name + text.encode()):08x}"


def detach(acquisition: Acquisition, name: bytes) -> str:
    """End a hold in this process without releasing it, and return its ticket. `name` lacks a permit's suffix."""
    options = acquisition.options
    if options.releases_on_death:
        raise InvalidArgument(f"{NOT_DETACHED}, because {options} would end with this process: omit `release_on_death`")
    if len(acquisition.block.entries) > 1:
        raise InvalidArgument(f"{NOT_DETACHED}, because an outer `with` still relies on {options}: detach it there")
    if acquisition.here[0]:
        acquisition.mark_lost_if_expired()
    acquisition.check_held(NOT_DETACHED)
    ticket = encode_ticket(name, acquisition.token, acquisition.holder, options.name.removeprefix(name))
    acquisition.disown()
    renewals().abandon(acquisition)
    renewals().announce(options.backend, locks.encode(locks.DETACH, options.name, acquisition.token))
    return ticket


class DetachedHold(Acquisition):
    """The hold that a ticket claims. Only the leader knows whether it still exists.

    An invalid ticket raises in `check_held`, so that a transaction that has caught that error still cannot commit.
    """

    def __init__(self, options: LockOptions, ticket: object) -> None:
        super().__init__(options, Block(Entry(), reenters=False))
        self._problem: str | None = None
        if not isinstance(ticket, str):
            self._problem = f"expected the string that `detach` has returned, not {type(ticket).__name__}"
        elif (parts := TICKET_PATTERN.fullmatch(ticket)) is None:
            self._problem = "this string is not one that `detach` has returned"
        else:
            self.token, self.holder, suffix = int(parts[1], 16), int(parts[2], 16), bytes.fromhex(parts[3])
            is_own = ticket == encode_ticket(options.name, self.token, self.holder, suffix)
            if not is_own or not self.token or bool(suffix) != options.belongs_to_semaphore:
                self._problem = f"it does not belong to {options}: use the same name and kind as for `detach`"
            elif suffix:
                self.options = copy.copy(options)
                self.options.name += suffix

    def check_held(self, effect: str = "") -> None:
        """Raise `InvalidArgument` if the ticket is malformed or belongs to another lock."""
        if self._problem is not None:
            raise refuse("ticket", self._problem)

    def record_refusal(self, backend: Backend | None) -> LockNotHeld:
        """Return the error for a commit that the leader has refused. A stale ticket is no reason for an alarm."""
        return self.options.not_held(self._cause())

    def _cause(self) -> str:
        return f"it was released, {self.options.takeover_cause}"

    def call(self, kind: int, timeout: Duration | None = None) -> tuple[Backend, bytes, float | None]:
        """Return the arguments of `tracing.send` that renew or release the hold."""
        self.check_held()
        return self.options.backend, self.request(kind), None if timeout is None else as_seconds("timeout", timeout)

    def check_renewed(self, answer: bytes) -> None:
        """Raise `LockNotHeld` unless the leader's answer has the ticket's token."""
        if locks.decode(answer) != self.token:
            raise self.options.not_held(self._cause(), "nothing was renewed")


def renew(options: LockOptions, ticket: object, timeout: Duration | None) -> None:
    hold = DetachedHold(options, ticket)
    hold.check_renewed(tracing.send(*hold.call(locks.RENEW, timeout)))


async def renew_async(options: LockOptions, ticket: object, timeout: Duration | None) -> None:  # noqa: ASYNC109
    hold = DetachedHold(options, ticket)
    hold.check_renewed(await tracing.send_async(*hold.call(locks.RENEW, timeout)))


def release(options: LockOptions, ticket: object) -> None:
    tracing.send(*DetachedHold(options, ticket).call(locks.RELEASE))


async def release_async(options: LockOptions, ticket: object) -> None:
    await tracing.send_async(*DetachedHold(options, ticket).call(locks.RELEASE))
