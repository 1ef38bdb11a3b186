"""`Remote`: the way to a group for a process that has no member, over the port of the Redis clients.

Any member can serve a request, and if one fails, the next is tried. That is safe because a request either only reads or
has a deduplication number. The serving member fences reads. Members keep no state for a client: a transaction sends
along what it has read, and continues only while that is unchanged, so its function still sees one instant.

Each thread that asks has a connection of its own while it does. A forked child makes its own connections, and a new
session: what it inherits stays its parent's.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import ssl
import threading
import time
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from tenure._api.backend import ANY_FATE, DIAGNOSIS_KEPT_S, DIAGNOSIS_S, Backend
from tenure._api.codec import ReplyError, locks
from tenure._api.commands import refusal
from tenure._api.repetitions import as_repetition
from tenure._api.sessions import REPEATED_S, SMALL_ANSWER_BYTES, Session
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess, is_uwsgi_master
from tenure._process.signals import is_from_signal_handler
from tenure._remote.connection import Connection
from tenure._remote.thread_pool import ThreadPool
from tenure.config import check_seconds
from tenure.engine._network.addresses import format_address
from tenure.errors import (
    Closed,
    CredentialsError,
    InvalidArgument,
    OutcomeUnknown,
    TenureError,
    Timeout,
    Unauthorized,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


__all__ = ["Remote"]

PAUSE_S = 0.05
LAST_WORD_S = 0.25  # the longest that `close` waits for the group
NO_LEADER_REASON = re.compile(rb"^no_leader_reason:(.*)\r$", re.MULTILINE)
NOT_ADMITTED = ("NOAUTH", "WRONGPASS", "NOPERM")
NUMBER_TAKEN = "number_taken"
# Replies that mean "not executed"; a retry or another member may succeed.
ELSEWHERE = ("TRYAGAIN", "CLUSTERDOWN", "LOADING")
MAX_THREADS = 256  # worker threads for asyncio's calls; as many again wait for locks

T = TypeVar("T")


class Kind(Enum):
    """The kind of a request, which decides how it is retried."""

    READ = auto()
    WRITE = auto()
    WAIT = auto()  # a write that may wait for as long as its caller does
    GIVE_BACK = auto()  # a release, which is sent even if its caller is gone or the client is closed


KINDS = {locks.TAKE: Kind.WAIT, locks.KEEP: Kind.WRITE, locks.GIVE_BACK: Kind.GIVE_BACK}


class NotDoneError(Exception):
    """The member certainly did not execute the request."""


class Caller:
    """The caller that a worker thread serves. Once it is gone, the thread sends nothing more for it."""

    def __init__(self) -> None:
        self.has_gone = False
        self._blocked: Connection | None = None  # the connection on which it waits for a lock

    def wait(self, connection: Connection, arguments: Sequence[bytes], timeout_s: float | None) -> Any:
        """The reply to a command that may wait for as long as the caller does."""
        self._blocked = connection
        if self.has_gone:
            connection.end()
        try:
            return connection.ask(arguments, timeout_s)
        finally:
            self._blocked = None

    def leave(self) -> None:
        """Mark the caller as gone, and cancel its wait for a lock. Any thread."""
        self.has_gone = True
        blocked = self._blocked
        if blocked is not None:
            blocked.end()


PRESENT = Caller()  # for a thread that calls directly, and so always waits for its answer


class Here(threading.local):
    """A thread's state during a call."""

    caller = PRESENT


class Own:
    """The per-process state of a `Remote`."""

    def __init__(self) -> None:
        self.session = Session()
        self.had_large_answer = False
        self.idle: list[Connection] = []
        self.here = Here()
        self.waiting: set[Caller] = set()
        self.threads = ThreadPool(MAX_THREADS, "tenure-connect")
        # A separate pool, so that threads are always left to release locks.
        self.waiting_threads = ThreadPool(MAX_THREADS, "tenure-wait")


class Remote(Backend):
    """The `Backend` of `tenure.connect`: it asks any member that it can reach."""

    def __init__(
        self, addresses: Sequence[tuple[str, int]], password: str | None, tls: ssl.SSLContext | None, timeout_s: float
    ) -> None:
        self._addresses = tuple(addresses)
        self._turn = 0  # selects the current member; it only increases
        self._password = password
        self._tls = tls
        self._timeout_s = timeout_s
        self._own = PerProcess(Own)
        self._closed = False
        self._diagnosis = (0.0, "")  # until when it holds, and its text

    @property
    def addresses(self) -> str:
        """The members' addresses, as `connect` takes them."""
        return ",".join(format_address(*address) for address in self._addresses)

    def check(self) -> None:
        """Raise `Closed` if the connection was closed."""
        if self._closed:
            raise Closed("the connection is closed")

    def send(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`."""
        kind = KINDS.get(locks.kind_of(request))
        if kind is not None:  # a repetition finds the same holder
            command = b"TENURE.TAKE" if kind is Kind.WAIT else b"TENURE.CALL"
            answer: bytes = self.ask([command, request], timeout_s, kind)
            return answer
        own = self._own.get()
        session = own.session
        try:
            return self._call(session, request, timeout_s)
        except InvalidArgument as refused:
            if refused.details.get("reason") != NUMBER_TAKEN:
                raise
        if own.session is session:  # it is shared with a copy of this process, as of a machine that was cloned
            own.session = Session()
        return self._call(own.session, request, timeout_s)

    async def send_async(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`."""
        waits = locks.kind_of(request) == locks.TAKE
        return await self.in_thread(partial(self.send, request, timeout_s), waits=waits)

    def _call(self, session: Session, request: bytes, timeout_s: float | None) -> bytes:
        answer: bytes = session.once(
            request, lambda numbered: self.ask([b"TENURE.CALL", numbered], timeout_s, Kind.WRITE)
        )
        if len(answer) > SMALL_ANSWER_BYTES:
            self._own.get().had_large_answer = True
        return answer

    async def in_thread(self, call: Callable[[], T], *, waits: bool = False) -> T:
        """Run a blocking call on a worker thread. `waits`: it may block for as long as its caller waits."""
        own, caller = self._own.get(), Caller()

        def carry_out() -> T:
            own.here.caller = caller
            try:
                return call()
            finally:
                del own.here.caller

        # No thread may stay behind in uWSGI's master, nor for a release after the client was closed.
        is_passing = self._closed or is_uwsgi_master()
        threads = ThreadPool(1, "tenure-connect") if is_passing else own.waiting_threads if waits else own.threads
        done = threads.submit(carry_out)
        try:
            return await asyncio.wrap_future(done)
        except asyncio.CancelledError:
            caller.leave()
            raise
        finally:
            if is_passing:
                threads.shutdown(wait=done.done())

    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        return self.ask(command, timeout_s)

    async def query_async(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        return await self.in_thread(partial(self.ask, command, timeout_s))

    def diagnosis(self) -> str:
        """See `Backend`. Calls that time out together share one answer."""
        until, text = self._diagnosis
        if now_s() >= until:
            self._diagnosis = (now_s() + DIAGNOSIS_KEPT_S, text)
            text = self._ask_for_diagnosis()
            self._diagnosis = (now_s() + DIAGNOSIS_KEPT_S, text)
        return text

    def _ask_for_diagnosis(self) -> str:
        deadline = now_s() + DIAGNOSIS_S
        for address in self._addresses:
            if (left := deadline - now_s()) <= 0:
                break
            try:
                with contextlib.closing(Connection(address, self._password, self._tls, left)) as connection:
                    if found := NO_LEADER_REASON.search(connection.ask([b"INFO", b"replication"], left)):
                        return f"; {found[1].decode(errors='replace')}"
            except (OSError, ValueError, ReplyError) as error:
                if is_from_signal_handler(error):
                    raise
        return ""

    # ---- connections

    def ask(self, arguments: Sequence[bytes], timeout_s: float | None, kind: Kind = Kind.READ) -> Any:
        """Send a request that is safe to retry, and return the reply of the first member that serves it.

        Raises:
            Timeout: no member took it in time.
            OutcomeUnknown: a member took a write, but no answer came.
            InvalidArgument, StoreFull, Unauthorized: it was refused.
            CredentialsError: the member's certificate is not trusted.
        """
        own = self._own.get()
        caller = own.here.caller
        begun = now_s()
        if timeout_s is not None:
            check_seconds("timeout", timeout_s)
        deadline = begun + (self._timeout_s if timeout_s is None else timeout_s)
        unknown = False  # once a member may have executed it, another member's refusal proves nothing
        error: BaseException | None = None
        if kind is Kind.WAIT:
            caller = Caller() if caller is PRESENT else caller
            own.waiting.add(caller)
        try:
            while True:
                if kind is not Kind.GIVE_BACK:
                    self._check(caller, unknown)
                left, turn = deadline - now_s(), self._turn
                if left <= 0:
                    if unknown:
                        raise OutcomeUnknown(f"no outcome before the deadline: {ANY_FATE}{self.diagnosis()}") from error
                    last = "" if error is None else f"; the last attempt ended with: {error}"
                    raise Timeout(f"no member could be reached in time{last}{self.diagnosis()}") from error
                try:
                    return self._ask_one(own, caller, arguments, left, kind)
                except NotDoneError as elsewhere:
                    error = elsewhere.__cause__
                except OutcomeUnknown as lost:
                    if not unknown and kind is not Kind.READ:
                        arguments = [arguments[0], as_repetition(arguments[1])]
                    error, unknown = lost.__cause__, kind is not Kind.READ
                    if kind is Kind.WRITE:
                        deadline = min(deadline, begun + REPEATED_S)
                except TenureError as refused:
                    if unknown:
                        raise OutcomeUnknown(f"no member knows the outcome: {ANY_FATE}") from refused
                    raise
                if kind is Kind.GIVE_BACK or not caller.has_gone:
                    self._turn = turn + 1
                    time.sleep(min(PAUSE_S, max(0.0, deadline - now_s())))
        finally:
            if kind is Kind.WAIT:
                own.waiting.discard(caller)

    def _check(self, caller: Caller, unknown: bool) -> None:
        """Raise if the caller no longer waits for the answer."""
        if self._closed and unknown:
            raise OutcomeUnknown(f"the connection was closed before an answer came: {ANY_FATE}")
        self.check()
        if caller.has_gone:
            raise asyncio.CancelledError

    def _ask_one(self, own: Own, caller: Caller, arguments: Sequence[bytes], timeout_s: float, kind: Kind) -> Any:
        """Send the request to the current member and return its reply.

        Raises:
            NotDoneError: a retry or another member may succeed.
            OutcomeUnknown: it was sent, and no answer came.
        """
        connection = None
        try:
            connection = self._take(own, timeout_s)
            limit_s = None if timeout_s == math.inf else timeout_s
            reply = (
                caller.wait(connection, arguments, limit_s) if kind is Kind.WAIT else connection.ask(arguments, limit_s)
            )
        except ReplyError as refused:
            if connection is not None:
                self._put_back(own, connection)
            text = str(refused)
            if text.startswith("UNKNOWN"):
                raise OutcomeUnknown(text) from refused
            if text.startswith(ELSEWHERE) or (connection is None and not text.startswith(NOT_ADMITTED)):
                raise NotDoneError from refused
            raise error_from_reply(text) from refused
        except ssl.SSLCertVerificationError as untrusted:
            raise CredentialsError(f"the certificate of the member is not trusted: {untrusted}") from untrusted
        except BaseException as error:
            if connection is not None:
                connection.close()  # after Ctrl-C, this tells the member that the caller left
            if not isinstance(error, OSError | ValueError) or is_from_signal_handler(error):  # ValueError: a bad reply
                raise
            raise (NotDoneError if connection is None else OutcomeUnknown) from error
        self._put_back(own, connection)
        return reply

    def _take(self, own: Own, timeout_s: float) -> Connection:
        """An idle connection to the member that is asked now, or a new one."""
        address = self._addresses[self._turn % len(self._addresses)]
        while own.idle:
            try:
                connection = own.idle.pop()
            except IndexError:  # another thread was faster
                break
            if connection.address == address:
                return connection
            connection.close()
        return Connection(address, self._password, self._tls, timeout_s)

    def _put_back(self, own: Own, connection: Connection) -> None:
        own.idle.append(connection)
        if self._closed:
            self._end_idle(own)

    def _end_idle(self, own: Own) -> None:
        with contextlib.suppress(IndexError):
            while True:
                own.idle.pop().close()

    async def close_async(self) -> None:
        """See `Backend`. Closing sockets needs no thread."""
        self.close()

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Close all connections. Requests in progress are still answered, but waits for locks are cancelled."""
        own = self._own.get()
        try:
            self._end_session(own)
        finally:
            self._closed = True
            self._end_connections(own)

    def _end_session(self, own: Own) -> None:
        """Free the memory of large answers now. Without this request, the leader frees it some minutes later."""
        if own.had_large_answer and own.session.is_idle():
            own.had_large_answer = False
            with contextlib.suppress(TenureError):
                self.ask([b"TENURE.CALL", own.session.last_word()], LAST_WORD_S)

    def _end_connections(self, own: Own) -> None:
        self._end_idle(own)
        for caller in list(own.waiting):
            caller.leave()
        own.threads.shutdown(wait=False)
        own.waiting_threads.shutdown(wait=False)


def error_from_reply(reply: str) -> Exception:
    """Convert an error reply to an exception."""
    if reply == "ERR not a request":
        return InvalidArgument("another request has already used this request's number", reason=NUMBER_TAKEN)
    if reply.startswith(NOT_ADMITTED):
        return Unauthorized(reply)
    return refusal(reply)
