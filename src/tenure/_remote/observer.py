"""`Observer`: monitors one member of a multi-group store over a persistent connection."""

import asyncio
import contextlib
import enum
import ssl
from typing import Any, NamedTuple
lazy from collections.abc import Callable

from tenure._api.codec import ReplyError
from tenure._remote.attempts import TRY_ELSEWHERE_ERRORS
from tenure._remote.identities import parse_identity, parse_replaced
from tenure._remote.protocol import (
    PLAIN_PROBE,
    ReplyParser,
    check_probe_reply,
    hello_command,
    needs_probe,
    parse_hello_fields,
    wrong_group_reason,
)
from tenure._wire.resp import encode_command
from tenure.engine._network.member_passwords import current
from tenure.errors import CredentialsError
lazy from tenure._remote.cluster_replies import Address
lazy from tenure.engine._directory.replaced_file import Replaced
lazy from tenure.engine._directory.share import Share

POLL_INTERVAL_S = 0.25
POLLS_PER_USER_FETCH = 8  # number of polls between fetches of the Redis user list
READ_CHUNK_BYTES = 1 << 16


class Seen(enum.IntEnum):
    """The observed state of a member. Clients are sent to the member with the highest value."""

    FOREIGN = 0  # belongs to another group or store
    SILENT = 1
    REFUSING = 2  # running, but one side rejects the other's credentials
    LEADERLESS = 3
    FOLLOWING = 4
    LEADING = 5


class Sighting(NamedTuple):
    """The latest observation of a member.

    Attributes:
        seen: the member's state.
        error: the reason for a FOREIGN, SILENT or REFUSING state.
        users: a leader's Redis users, as ACL LIST shows them, or None if unknown.
        identity: the cluster identity that the member last reported; see `parse_identity`.
        replaced: the replaced clusters that the member knows of.
        last_index: the index of a follower's newest log entry.
    """

    seen: Seen
    error: str = ""
    users: frozenset[bytes] | None = None
    identity: int | None = None
    replaced: Replaced = frozenset()
    last_index: int = 0


class Contact(NamedTuple):
    """The client settings that a member uses to connect to other members.

    Attributes:
        store: the store name that the other members are expected to report.
        password: the Redis password.
        trust: returns the current TLS context, or None without TLS.
        answer_s: a member that is silent for this long counts as down.
        has_tls: whether `trust` returns a context.
    """

    store: str
    password: str | None
    trust: Callable[[], ssl.SSLContext | None]
    answer_s: float
    has_tls: bool


class Observer:
    """Polls one member's role. Must be used from a single event loop."""

    def __init__(self, address: Address, share: Share, contact: Contact, report: Callable[[Sighting], None]) -> None:
        self._address, self._share, self._contact, self._report = address, share, contact, report
        # These two fields are kept after a disconnect, since a wrong address stays wrong even if it stops responding.
        self._is_foreign = False
        self._identity: int | None = None

    async def run(self) -> None:
        """Poll the member until cancelled, and report its state after each response or failure."""
        while True:
            try:
                await self._connect_and_poll()
            except ReplyError as error:
                reason = wrong_group_reason(str(error))
                self._is_foreign |= reason is not None
                # A temporary error does not mean that the password is wrong.
                seen = Seen.SILENT if str(error).startswith(TRY_ELSEWHERE_ERRORS) else Seen.REFUSING
                self._fail(seen, reason or f"it replied {error}")
            except (ssl.SSLError, CredentialsError) as error:
                self._fail(Seen.SILENT if isinstance(error, ssl.SSLEOFError) else Seen.REFUSING, str(error))
            except Exception as error:  # noqa: BLE001 - monitoring must survive any error, even a non-Redis reply
                self._fail(Seen.SILENT, str(error) or "it is not responding")
            await asyncio.sleep(POLL_INTERVAL_S)

    def _fail(self, seen: Seen, error: str) -> None:
        self._report(Sighting(Seen.FOREIGN if self._is_foreign else seen, error, identity=self._identity))

    async def _connect_and_poll(self) -> None:
        contact = self._contact
        async with asyncio.timeout(contact.answer_s):
            self._reader, self._writer = await asyncio.open_connection(*self._address, ssl=contact.trust())
        self._replies = ReplyParser()
        try:
            password = contact.password and current(contact.password)
            if needs_probe(password, self._writer.get_extra_info("peername")[0], has_tls=contact.has_tls):
                try:
                    await self._ask(*PLAIN_PROBE)
                except ReplyError as refusal:
                    check_probe_reply(refusal)
            store = parse_hello_fields(await self._ask(*hello_command(password, self._share)))[b"cluster"]
            self._is_foreign = store != contact.store.encode()
            if self._is_foreign:
                self._fail(Seen.FOREIGN, f"it belongs to the store {store.decode(errors='replace')!r}")
            else:
                await self._poll_role()
        finally:
            self._writer.transport.abort()

    async def _poll_role(self) -> None:
        rounds, users = 0, None
        while True:
            role = await self._ask(b"ROLE")
            if role[0] != b"master":
                rounds, users = 0, None
                seen = Seen.FOLLOWING if role[3] == b"connected" else Seen.LEADERLESS
            else:
                if rounds % POLLS_PER_USER_FETCH == 0:
                    users = frozenset(await self._ask(b"ACL", b"LIST"))
                rounds += 1
                seen = Seen.LEADING
            fields = parse_hello_fields(role[3 if seen is Seen.LEADING else 5 :])  # after Redis's standard fields
            self._identity = parse_identity(fields)
            last_index = 0 if seen is Seen.LEADING else role[4]
            self._report(Sighting(seen, "", users, self._identity, parse_replaced(fields), last_index))
            with contextlib.suppress(TimeoutError):  # wait for the next poll, or until the member disconnects
                async with asyncio.timeout(POLL_INTERVAL_S):
                    await self._reader.read(1)
                raise ConnectionError("it has closed the connection")

    async def _ask(self, *command: bytes) -> Any:
        self._writer.write(encode_command(command))
        async with asyncio.timeout(self._contact.answer_s):
            while data := await self._reader.read(READ_CHUNK_BYTES):
                for reply in self._replies.feed(data):
                    if type(reply) is ReplyError:
                        raise reply
                    return reply
        raise ConnectionError("it has closed the connection")
