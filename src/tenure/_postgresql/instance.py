"""`Instance`: one process's copy of a PostgreSQL store, and the task that serves its calls, one statement at a time.

The store's log is a table. Each SQL statement fetches the rows that the copy is missing, and may also try to append the
next row (an *offer*). If several processes try, the first to commit wins. Between statements, the task writes snapshots
and trims the log. The task runs only while calls are pending or a connection is open. An idle instance sends nothing.

An *epoch* is the sequence of rows written on one server between restarts or failovers. Rule numbers refer to
docs/internals/design/0020-postgresql.md.
"""

import asyncio
import collections
import contextlib
import logging
import math
from typing import NamedTuple
lazy from collections.abc import AsyncIterator, Callable

from tenure._api import problems
from tenure._api.backend import UNKNOWN_OUTCOME_HINT
from tenure._postgresql import clock
from tenure._postgresql.author import Author, system_random
from tenure._postgresql.calls import PendingCalls, new_id
from tenure._postgresql.copy import Copy
from tenure._postgresql.errors import MISSING_OBJECT_STATES, READ_ONLY, STANDBY_ERROR, ServerError
from tenure._postgresql.installer import Installer
from tenure._postgresql.maintenance import Maintenance
from tenure._postgresql.rows import ROW_FORMAT_VERSION, Unknown
from tenure._postgresql.servers import ServerTracker
from tenure._postgresql.sleep import InterruptibleSleep
from tenure._postgresql.switchover import Switchover, check_continuation
from tenure._postgresql.tables import Tables
from tenure._process.background import background
from tenure._process.backoff import Backoff
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import this_process
from tenure._process.restarts import Supervisor
from tenure.engine._machines.validation import load_request_languages
from tenure.engine._notices.memory_limit import default_store_bytes
from tenure.errors import Closed, NewerFormat, OutcomeUnknown
lazy from tenure._postgresql.address import Address
lazy from tenure._postgresql.calls import Call
lazy from tenure._postgresql.tables import Offer, Reply, Snapshot
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.errors import TenureError

logger = get_logger("tenure.postgresql")

FIRST_RETRY_S, LAST_RETRY_S = 0.02, 1.0
BACK_OFF_S = 0.2  # delay after the server rejects an append
MAINTENANCE_BACK_OFF_S = 2.0  # delay after a rejected maintenance row; longer than `LAST_RETRY_S` to give reads a turn
MAX_SILENCE_S = 30.0  # after this long without a reply, we may have missed a switchover and a switch back (rule 28)
NO_EPOCH_ERROR = (
    "the server is rejecting writes, and its log lacks rows that this instance has already seen: "
    "point the address at the primary, make the server writable, or restart this process"
)
LEASE_WAIT_MESSAGE = (
    "a write waits 1.1 s if its key has a read_mostly prefix, or if the database server has just changed: "
    "use a timeout of 2 s or more"
)
RECENT_ERROR_S = 1.0  # timeout messages mention an error for this long, even if the server has recovered


class Terms(NamedTuple):
    """The validated options of a store in PostgreSQL."""

    address: Address
    prefixes: tuple[bytes, ...]
    failover_pause_s: float
    may_create: bool = True
    poll_interval_s: float = 0.0
    max_memory_bytes: int | None = None


class Instance:
    """Serves one process's calls to a store. Other threads may only use `check`, `diagnosis` and the attributes.

    Attributes:
        last_error: the most recent error. Reset to None when the copy catches up.
        confirmed_at: when the copy was last known to be up to date.
        index: the log index of the state that readers see.
        counts: event counters for the metrics.
        on_change: called after new rows are applied, and before their results are returned to callers.
    """

    def __init__(self, terms: Terms, machine: KeyValueMachine) -> None:
        load_request_languages()
        self.here = this_process().here
        self.terms = terms
        # An instance has no directory that could tell whether the store has already outgrown the safe size.
        max_bytes = terms.max_memory_bytes or default_store_bytes(keeps_reserve=False)
        self.copy = Copy(machine, terms.prefixes, max_bytes)
        self.tables = Tables(terms.address, self._check_new_connection)
        self.installer = Installer(self.tables, terms.address, may_create=terms.may_create)
        self.maintenance = Maintenance(self.tables)
        self.calls = PendingCalls()
        self.last_error: ServerError | None = None
        self.counts = collections.Counter[str]()
        self.on_change: Callable[[], object] | None = None
        self.confirmed_at = -math.inf
        self.index = self.copy_bytes = 0
        self._time = clock.GroupTime()
        self.author = Author(self.copy, self.calls, self._time, self.maintenance)
        self.servers = ServerTracker()
        self._switchover = Switchover(lambda: self.tables.move_to_writable(self._check_successor))
        self._lost_row: int | None = None  # the number of a row that the database lost, to report after reloading
        self._id = new_id()
        self._has_reached_end = False  # whether this connection has read to the end of the log
        self._end: Callable[[], TenureError] | None = None  # set on stop; creates the error for later calls
        self._recent_error: tuple[float, str] = (-math.inf, "")
        self._backoff = Backoff(FIRST_RETRY_S, FIRST_RETRY_S + LAST_RETRY_S)
        self._retry_at = self._append_at = self._housekeeping_at = 0.0
        self._task: asyncio.Task[None] | None = None
        self._sleep = InterruptibleSleep()

    def add(self, call: Call) -> None:
        """Queue a call, and wake the task that serves it."""
        if self._end is not None:
            call.end(self._end())
            return
        if call.leases:
            self.copy.leases.want(call.leases)
        self.calls.add(call)
        self._wake()

    def forsake(self, call: Call) -> None:
        """Mark a call as abandoned by its caller, and wake the task to cancel the request."""
        self.calls.forsake(call)
        self._wake()

    def check(self) -> None:
        """Raise the instance's error if it has stopped permanently. Thread-safe."""
        if self._end is not None:
            raise self._end()

    def measure(self) -> None:
        """Schedule a measurement of the tables' size (`Maintenance.size`), unless the server is failing."""
        if self._end is None and self.last_error is None and self.copy.ledger is not None:
            self.maintenance.measure()
            self._wake()

    def diagnosis(self) -> str:
        """Return an error message suffix that explains why calls are timing out."""
        noted_at, text = self._recent_error
        if self.last_error is None and now_s() > noted_at + RECENT_ERROR_S:
            ledger = self.copy.ledger
            if ledger is not None and not all(record.is_leased for record in dict(ledger.prefixes).values()):
                text = LEASE_WAIT_MESSAGE
            else:
                text = (
                    "the server is slow or not responding"
                    if ledger or not self.counts["pieces"]
                    else "the local copy is being loaded"
                )
        return f"; {self.terms.address}: {text}"

    async def finish(self) -> None:
        """Wait for pending writes and maintenance, but not for lock waiters. Returns early if the server fails."""
        while self._task is not None and self.last_error is None:
            if not self.maintenance.is_busy and all(call.waits_since != math.inf for call in self.calls.front()[0]):
                return
            await asyncio.sleep(0.005)

    async def close(self) -> None:
        """Fail all pending calls, stop the task, and close the connection."""
        self._stop(lambda: Closed("the store is closed"))
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        self.tables.session.disconnect()

    def _stop(self, error: Callable[[], TenureError]) -> None:
        self._end = error
        self.copy.doubt()
        self.maintenance.give_up()
        for call in [*self.calls.reads, *self.calls.writes.values()]:
            self.calls.end(call, OutcomeUnknown(f"{error()}: {UNKNOWN_OUTCOME_HINT}") if call.is_sent else error())

    # -------------------------------------------------------------------------------------------------------- the task

    def _wake(self) -> None:
        if self._task is None and self._end is None:
            self._task = background().spawn(self._serve())
        else:
            self._sleep.end()

    async def _serve(self) -> None:
        try:  # no notice is reported, because this task would have to write it
            await Supervisor("talking to PostgreSQL", log=problems.log_restart).run_async(self._serve_calls)
        finally:
            self._task = None

    async def _serve_calls(self) -> None:
        try:
            while self._end is None:
                due_at = await self._try_step()
                if (pause_s := due_at - now_s()) <= 0:
                    continue
                if due_at == math.inf and not (pause_s := self.tables.session.usable_for_s()):
                    return
                if self.copy.shown.tidy():
                    pause_s = 0
                await self._sleep.take(pause_s)
        finally:
            self._sleep.close()
            self._switchover.cancel()
            self.tables.session.disconnect()

    async def _try_step(self) -> float:
        try:
            return await self._step()
        except ServerError as error:
            self._note(error)
        except MemoryError:
            self._note(
                ServerError("this process ran out of memory for its copy of the store: add memory, or delete keys")
            )
        except Unknown as unknown:
            address = str(self.terms.address)
            message = f"{address} contains {unknown}, which this release of tenure cannot read: upgrade this instance"
            problems.log(logger, logging.ERROR, "%s", message)
            self._stop(
                lambda: NewerFormat(message, path=address, found=ROW_FORMAT_VERSION + 1, supported=ROW_FORMAT_VERSION)
            )
        return 0.0

    def _note(self, error: ServerError) -> None:
        self.counts["failures"] += 1
        if str(error) != self._recent_error[1] or (self.last_error is None and now_s() > self._recent_error[0] + 60):
            problems.log(logger, logging.WARNING, "%s: %s", self.terms.address, error)
        self.last_error, self._recent_error = error.with_traceback(None), (now_s(), str(error))
        self._has_reached_end = False
        if error.state in MISSING_OBJECT_STATES:
            self.installer.doubt()
        elif error.state == READ_ONLY:  # for example, after a switchover
            self.tables.session.reconnect_soon()
            self.author.arrived_ms = 0
        pause_s = self._backoff.next_s() - FIRST_RETRY_S  # the first retry follows at once
        self._retry_at = now_s() + pause_s * system_random.uniform(0.5, 1)

    async def _step(self) -> float:
        """Do the work that is due: connect, send a statement, or run maintenance. Returns when to run next."""
        writes, due_at = self.calls.front()
        if now_s() < self._retry_at:
            return max(due_at, self._retry_at)
        if not self.tables.session.usable_for_s() or self.copy.ledger is None or self.installer.is_due:
            if due_at > now_s() and not (self.maintenance.is_busy and self.copy.ledger is not None):
                return due_at
            await self._prepare()
            return 0.0
        offer = None
        if self._has_reached_end and self._time.is_known:
            offer = self._build_offer(writes)
            if writes and offer is None:
                due_at = self.calls.front()[1]
        if is_due := offer is not None or due_at <= now_s():
            await self._exchange(offer)
        if self.maintenance.is_busy and not self.installer.is_due:  # until checked, the server might be a replica
            await self.maintenance.step()
            return 0.0
        return 0.0 if is_due else due_at

    def _build_offer(self, own: list[Call]) -> Offer | None:
        if not own and not self._may_write_housekeeping():
            return None
        if now_s() < self._append_at:
            for call in own:
                call.due_at = self._append_at
            return None
        if self._needs_epoch():
            return (
                self.author.epoch(self.servers.present, int(self.terms.failover_pause_s * 1000))
                if own or self.calls.reads
                else None
            )
        return self.author.offer(own)

    def _may_write_housekeeping(self) -> bool:
        """Whether the instance may append a housekeeping row (for an epoch, lease or expiry) without a request."""
        return self.installer.is_writable and now_s() >= self._housekeeping_at

    def _needs_epoch(self) -> bool:
        assert self.copy.ledger is not None
        return self.copy.ledger.epoch.server[:2] != self.servers.present[:2] or self.copy.has_lost_rows

    # --------------------------------------------------------------------------------------------------------- loading

    async def _prepare(self) -> None:
        """Connect to the database, and load the local copy of the store if necessary."""
        self._has_reached_end = False
        if not self.tables.session.usable_for_s():
            await self.tables.session.connect()
            if now_s() > self.confirmed_at + MAX_SILENCE_S:
                self.author.arrived_ms = 0
        if self.copy.ledger is not None and self.installer.is_due:
            await self.installer.check(is_new_server=False)
        elif self.copy.ledger is None:
            await self._identify_server()
        if self.copy.ledger is not None:
            return
        snapshot = await self.tables.newest_snapshot()
        await self.copy.load(
            *snapshot[:2], snapshot.summary, self._snapshot_chunks(snapshot) if snapshot.pieces else None
        )
        self._time.forget()
        self.counts["loads"] += 1

    async def _snapshot_chunks(self, snapshot: Snapshot) -> AsyncIterator[bytes]:
        for number in range(snapshot.pieces):
            yield await self.tables.piece(snapshot, number)
            self.counts["pieces"] += 1

    async def _check_new_connection(self, tables: Tables) -> None:
        """Raise `ServerError` unless a new connection can safely replace the current one. Read-only (rule 26)."""
        if (findings := await self.installer.check_server(tables)).exists and not findings.is_renamed:
            with contextlib.suppress(Unknown):  # reported later, once the connection is in use
                await self.servers.check(tables, await tables.server(), self.copy.left or self.copy.ledger)

    async def _check_successor(self, tables: Tables) -> None:
        """Raise `ServerError` unless a writable host can safely replace the current read-only one (rule 29)."""
        if (await self.installer.check_server(tables)).is_renamed:
            raise ServerError("its schema was renamed, so it is a different store")
        await check_continuation(tables, self.servers.present, self.copy.ledger)

    async def _switch_to_writable_host(self) -> bool:
        """Switch to a writable host if needed, and return whether the session reconnected. The copy must be current."""
        session = self.tables.session
        before, is_read_only = session.connections, self.installer.is_read_only or session.has_become_read_only
        await self._switchover.follow(is_read_only=is_read_only and self.terms.address.may_choose_host)
        return session.connections != before

    async def _identify_server(self) -> None:
        await self.installer.check(is_new_server=True)
        sent, before = clock.now(), self.servers.present
        server = await self.tables.server()
        self._time.record_round_trip(sent, clock.now())
        try:
            await self.servers.check(self.tables, server, self.copy.left or self.copy.ledger)
        except ServerError as error:
            if error.is_replaced:
                self.tables.session.refuse()
            raise
        self.servers.present = server
        if server.identity != before.identity:
            self._resume()

    def _resume(self) -> None:
        """If the copy was dropped, restore it from the state that readers still see.

        The copy is dropped when its last row is missing from the log, but a different server may still have that row.
        """
        if self.copy.left is not None:
            self.copy.resume()
            self._time.forget()
            self._lost_row = None

    def _report_lost_rows(self) -> None:
        """If the database lost rows, log and count the loss. Call this after reloading the copy (rule 20)."""
        if self._lost_row is not None:
            self.counts["losses"] += 1
            text = (
                "%s has gone back to an earlier state: PostgreSQL has lost row %d and possibly earlier rows, "
                "including acknowledged writes"
            )
            problems.log(logger, logging.ERROR, text, self.terms.address, self._lost_row)
            self._lost_row = None

    # --------------------------------------------------------------------------------------------------- one statement

    async def _exchange(self, offer: Offer | None) -> None:
        """Send one statement, apply the rows in its reply, and answer the calls that were waiting for them."""
        ledger, writes = self.copy.ledger, self.calls.writes
        assert ledger is not None
        carried = (
            [] if offer is None else [writes[request_id] for request_id in offer.requests() if request_id in writes]
        )
        unsent = [call for call in carried if not call.is_sent]
        if withdrawn := [call for call in unsent if not call.mark_sent()]:
            for call in unsent:
                self.calls.forsake(call) if call in withdrawn else call.mark_unsent()
            return
        fenced, sent = [*self.calls.reads, *writes.values()], clock.now()
        try:
            if offer is None:
                reply = await self.tables.tail(ledger.number, ledger.hash)
            else:
                reply = await self.tables.exchange(ledger.number, ledger.hash, self.servers.present, self._id, offer)
        except ServerError as error:
            if offer is not None and error.state is not None:
                if offer.row is not None and offer.row.epoch is not None:  # no write can proceed without the new epoch
                    unsent = [call for call in writes.values() if not call.is_sent]
                self._back_off_after_refusal(error, unsent)
            raise
        arrived = clock.now()
        took_s = (arrived.lease_ns - sent.lease_ns) / 1e9
        if offer is not None:
            self._record_outcome(offer, reply, unsent, took_s)
        self.author.hear(offer, reply, took_s)
        if not await self._apply_reply(offer, reply):
            return
        self._report_lost_rows()
        self._time.learn(reply.clock_ms, sent, arrived, ledger.last)
        self._has_reached_end, self.author.arrived_ms = True, self.author.arrived_ms or reply.clock_ms
        if await self._switch_to_writable_host():
            return
        if not self._needs_epoch():
            await self._confirm_current(sent, fenced, has_epoch=True)
        elif not self._may_write_housekeeping():  # rule 17
            if not self.copy.has_lost_rows:
                await self._confirm_current(sent, fenced, has_epoch=False)
            elif not writes:
                self.tables.session.reconnect_soon()
                raise ServerError(NO_EPOCH_ERROR)

    def _back_off_after_refusal(self, failure: ServerError, first: list[Call]) -> None:
        """Back off from appending after the server rolled back a statement. Reads are not affected.

        The calls in `first` had never been sent before, so they are marked as unsent. They stay queued if `failure` is
        an outage, and fail otherwise.
        """
        self._append_at = now_s() + BACK_OFF_S * system_random.uniform(0.25, 1)
        self._housekeeping_at = now_s() + MAINTENANCE_BACK_OFF_S
        for call in first:
            call.mark_unsent()
            if failure.error is not None:
                self.calls.end(call, failure.error(f"{self.terms.address}: {failure}"))

    def _record_outcome(self, offer: Offer, reply: Reply, first: list[Call], took_s: float) -> None:
        has_lost, is_heard = reply.has_lost, reply.outcome in {b"end", b"more"}
        posted = {post.id for topic, post in offer.posts if is_heard and (topic or has_lost)}
        for request in offer.requests():
            if (call := self.calls.writes.get(request)) is not None:
                call.has_lost |= has_lost
                call.posted_at = now_s() if request in posted else call.posted_at
        for call in first:
            if call.id not in posted and not (reply.has_won and call.id in offer.carried()):
                call.mark_unsent()
        if posted:
            self.maintenance.note_posts(len(posted), reply.clock_ms)
        if offer.body:
            self.counts["appends" if reply.has_won else "conflicts"] += 1
            if reply.has_won or reply.offer_outcome == b"mistimed":
                self._time.note_append(took_s, was_in_time=reply.has_won)
            if reply.has_won:
                self.installer.note_append()
                self._housekeeping_at = 0.0

    async def _apply_reply(self, offer: Offer | None, reply: Reply) -> bool:
        """Apply the rows of a reply. Returns whether the copy has reached the end of the log."""
        self._has_reached_end = False
        if reply.outcome == b"standby":
            self.tables.session.refuse()
            raise ServerError(STANDBY_ERROR, is_standby=True)
        if reply.identity != self.servers.present.identity:
            await self._identify_server()
            return False
        if reply.outcome in {b"cut", b"lost"}:
            self._drop_copy(is_lost=reply.outcome == b"lost")
            return False
        ledger = self.copy.ledger
        assert ledger is not None
        attempt, answers = ledger.attempt, {}
        try:
            own = offer if offer is not None and reply.has_won else None
            for body in reply.bodies() if own is None else [own.body]:
                row = self.copy.apply(body, own and own.row)
                answers.update(row.answers)
                self.counts["rows"] += 1
                self.counts["epochs"] += row.epoch is not None and not row.epoch.continues
        finally:
            self._publish()
            for request in answers.keys() & self.calls.writes.keys():
                self.calls.answer(self.calls.writes[request], answers[request])
        if reply.has_won and ledger.last.attempt:
            self.maintenance.save(ledger, self.copy.driver)
        elif reply.has_won and attempt is not None and ledger.attempt is None:
            self.maintenance.check(attempt[0])
        return reply.outcome == b"end"

    def _publish(self) -> None:
        self.index, self.copy_bytes = self.copy.shown.index, self.copy.shown.bytes_in_use
        if self.on_change is not None:
            self.on_change()

    async def _confirm_current(self, sent: clock.Instant, fenced: list[Call], *, has_epoch: bool) -> None:
        """Record that the copy has all rows committed before `sent`, and answer the reads among `fenced`.

        `fenced` lists the calls that began before the statement was sent. If `has_epoch` is false, no epoch has started
        on the current server yet, so later reads must not be served from memory.
        """
        copy = self.copy
        if copy.driver is not copy.shown:
            await copy.show()
            self._publish()
        if self._time.is_known:
            copy.shown.set_clock(self._time.ahead_of_lease_ns)
        if has_epoch:
            copy.confirm(sent)
        self.confirmed_at = sent.lease_ns / 1e9
        if self.last_error is not None and self._backoff.failures > 1:
            problems.log(logger, logging.INFO, "%s is reachable again", self.terms.address)
        self.last_error = None
        self._backoff.reset()
        for call in fenced:
            call.is_fenced = True
            if call in self.calls.reads:
                if not call.request:
                    self.calls.end(call, b"")
                elif self._time.is_known:
                    self.author.read(call)

    def _drop_copy(self, *, is_lost: bool) -> None:
        """Discard the copy, because the log no longer has its last row (rule 20).

        Writes that were sent fail with `OutcomeUnknown`. Lock requests are safe to retry, so they stay queued.
        """
        assert self.copy.ledger is not None
        if is_lost and self._lost_row is None:
            self._lost_row = self.copy.ledger.number
        self.copy.drop(is_lost=is_lost)
        for call in list(self.calls.writes.values()):
            call.is_fenced, call.due_at, call.posted_at = False, 0.0, -math.inf
            if call.is_sent and call.lock is not None:
                call.is_in_doubt = True
            elif call.is_sent:
                self.calls.end(
                    call,
                    OutcomeUnknown(
                        "the request's result is unknown because part of the log is no longer available: "
                        f"{UNKNOWN_OUTCOME_HINT}"
                    ),
                )
        if is_lost:
            raise ServerError(
                "reloading the store, because the last row that this process applied is no longer in the log; "
                "if this recurs, restore the store"
            )
