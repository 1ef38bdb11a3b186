"""`Observer`: keeps a connection to one member of a store with several groups, and reports what that member is."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import ssl
from typing import TYPE_CHECKING, Any, NamedTuple

from tenure._api.codec import ReplyError
from tenure._remote.attempts import ELSEWHERE
from tenure._remote.identities import identity_in, replaced_in
from tenure._remote.protocol import Replies, fields_of, greeting, wrong_group
from tenure._wire.resp import encode_command
from tenure.errors import CredentialsError

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._remote.cluster_replies import Address
    from tenure.engine._directory.replaced_file import Replaced
    from tenure.engine._directory.share import Share

__all__ = ["Contact", "Observer", "Seen", "Sighting"]

INTERVAL_S = 0.25
USERS_EVERY = 8  # intervals
READ_BYTES = 1 << 16


class Seen(enum.IntEnum):
    """What a member has turned out to be. Clients are sent to the greatest."""

    FOREIGN = 0  # it belongs to another group or store
    SILENT = 1
    REFUSING = 2  # it runs, but does not accept this member's credentials, or the reverse
    LEADERLESS = 3
    FOLLOWING = 4
    LEADING = 5


class Sighting(NamedTuple):
    """The latest news of a member.

    Attributes:
        seen: what it is.
        error: why it is foreign, silent or refusing.
        users: a leader's Redis users, as ACL LIST shows them; None: unknown.
        identity: that of its cluster, as it last named it; see `identity_in`.
        replaced: the replaced clusters that it has heard of.
    """

    seen: Seen
    error: str = ""
    users: frozenset[bytes] | None = None
    identity: int | None = None
    replaced: Replaced = frozenset()


class Contact(NamedTuple):
    """How a member talks to the others, as their client.

    Attributes:
        store: the name that they must report.
        password: the Redis password.
        trust: returns the present TLS context; None: no TLS.
        answer_s: a member that is silent for this long counts as down.
        has_tls: whether `trust` returns a context.
    """

    store: str
    password: str | None
    trust: Callable[[], ssl.SSLContext | None]
    answer_s: float
    has_tls: bool


class Observer:
    """One event loop."""

    def __init__(self, address: Address, share: Share, contact: Contact, report: Callable[[Sighting], None]) -> None:
        self._address, self._share, self._contact, self._report = address, share, contact, report
        self._is_foreign = False  # until it has been accepted: an address does not become safe by falling silent
        self._identity: int | None = None  # it outlasts a silence for the same reason

    async def run(self) -> None:
        """Report after each answer and each failure, until the task is cancelled."""
        while True:
            try:
                await self._follow()
            except ReplyError as error:
                what = wrong_group(str(error))
                self._is_foreign |= what is not None
                # A member that cannot check the password now has not refused it.
                seen = Seen.SILENT if str(error).startswith(ELSEWHERE) else Seen.REFUSING
                self._fail(seen, what or f"it answers {error}")
            except (ssl.SSLError, CredentialsError) as error:
                self._fail(Seen.SILENT if isinstance(error, ssl.SSLEOFError) else Seen.REFUSING, str(error))
            except Exception as error:  # noqa: BLE001 - also a reply in another protocol, which must not freeze the map
                self._fail(Seen.SILENT, str(error) or "it does not answer")
            await asyncio.sleep(INTERVAL_S)

    def _fail(self, seen: Seen, error: str) -> None:
        self._report(Sighting(Seen.FOREIGN if self._is_foreign else seen, error, identity=self._identity))

    async def _follow(self) -> None:
        contact = self._contact
        async with asyncio.timeout(contact.answer_s):
            self._reader, self._writer = await asyncio.open_connection(*self._address, ssl=contact.trust())
        self._replies = Replies()
        try:
            store = fields_of(await self._ask(*greeting(contact.password, self._share)))[b"cluster"]
            self._is_foreign = store != contact.store.encode()
            if self._is_foreign:
                self._fail(Seen.FOREIGN, f"it belongs to the store {store.decode(errors='replace')!r}")
            else:
                await self._follow_role()
        finally:
            self._writer.transport.abort()

    async def _follow_role(self) -> None:
        rounds, users = 0, None
        while True:
            role = await self._ask(b"ROLE")
            if role[0] != b"master":
                rounds, users = 0, None
                seen = Seen.FOLLOWING if role[3] == b"connected" else Seen.LEADERLESS
            else:
                if rounds % USERS_EVERY == 0:
                    users = frozenset(await self._ask(b"ACL", b"LIST"))
                rounds += 1
                seen = Seen.LEADING
            fields = fields_of(role[3 if seen is Seen.LEADING else 5 :])  # behind what Redis replies
            self._identity = identity_in(fields)
            self._report(Sighting(seen, "", users, self._identity, replaced_in(fields)))
            with contextlib.suppress(TimeoutError):  # the end of its process ends this wait at once
                async with asyncio.timeout(INTERVAL_S):
                    await self._reader.read(1)
                raise ConnectionError("it has closed the connection")

    async def _ask(self, *command: bytes) -> Any:
        self._writer.write(encode_command(command))
        async with asyncio.timeout(self._contact.answer_s):
            while data := await self._reader.read(READ_BYTES):
                for reply in self._replies.feed(data):
                    if type(reply) is ReplyError:
                        raise reply
                    return reply
        raise ConnectionError("it has closed the connection")
