"""`InstanceBackend`: connects the store's API to this process's `Instance`, which serves a store in PostgreSQL.

The instance keeps a *copy* (replica) of the store in memory, by applying the rows of a log table. A *fence* is a read
barrier: it waits until the copy reflects every acknowledged write. While a key prefix has a valid *lease*, its keys can
be read without a fence. Rule numbers refer to docs/internals/design/0020-postgresql.md.
"""

import contextlib
import math
from typing import Any, NamedTuple
from weakref import WeakSet
lazy from collections.abc import Sequence

from tenure._api.backend import Backend, Traits
from tenure._api.codec import encode
from tenure._api.commands import outcome, seconds_until
from tenure._api.monitor import Monitor
from tenure._api.reads import unknown_outcome_as_timeout
from tenure._postgresql import report
from tenure._postgresql.author import is_upgraded
from tenure._postgresql.calls import MAX_REQUEST_BYTES, timeout_error, too_large_error
from tenure._postgresql.instance import Instance
from tenure._postgresql.instance_calls import CLOSE_TIMEOUT_S, close_instance, submit_and_wait, submit_and_wait_async
from tenure._postgresql.refresher import Refresher, watched_age_s
from tenure._process import exit_hooks
from tenure._process.background import Overdue, background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.streams import fill_standard_streams
from tenure._store.machine import KeyValueMachine
from tenure._store.reads.copy_reads import CopyCell
from tenure.config import check_seconds
from tenure.errors import Closed, DiskFull, Refused, Unauthorized
lazy from tenure._api.monitor import Metric, Overview
lazy from tenure._postgresql.instance import Terms
lazy from tenure._store.views.reading import View

WRITE_PAUSE_S = 1.0  # pause between a rate limiter's writes (rule 25)
# Holders cannot keep up with a shorter pause, since one slow statement or a restart would cost them their locks.
MIN_PROTECTIVE_PAUSE_S = 3.0
MAX_READ_PAUSE_S = 0.25  # each read runs a statement on the application's database


def traits_of(terms: Terms) -> Traits:
    """Return the traits that distinguish a PostgreSQL store, shared or not, from a Raft store."""
    return Traits(
        max_read_pause_s=MAX_READ_PAUSE_S,
        write_pause_s=WRITE_PAUSE_S,
        poll_interval_s=terms.poll_interval_s,
        replica_lag_s=math.inf,  # the copy only catches up when a read requires it
        counts_wall_clock=True,
        may_lose_renewals=True,
        longest_safe_ttl_s=terms.failover_pause_s if terms.failover_pause_s >= MIN_PROTECTIVE_PAUSE_S else math.inf,
        read_only_errors=(Refused, DiskFull, Unauthorized),
    )


class Local(NamedTuple):
    """The per-process state of an `InstanceBackend`."""

    instance: Instance
    view: View
    refresher: Refresher


class InstanceBackend(Backend):
    """The `Backend` of a store in PostgreSQL. A forked child creates its own `Instance` on first use."""

    def __init__(self, terms: Terms, timeout_s: float) -> None:
        self._terms, self._timeout_s = terms, timeout_s
        self.traits = traits_of(terms)
        self._is_closed = False
        self._cell = self.prefix_leases = CopyCell(terms.prefixes)
        self.lease_source = (None, self._cell)
        self._process_state = PerProcess(self._begin)

    @property
    def monitor(self) -> InstanceMonitor:
        """A new monitor, which reports the status and metrics of this backend."""
        return InstanceMonitor(self)

    @property
    def data_scope(self) -> tuple[str, ...]:
        """A key that identifies the store's data. The URL is omitted, since a database can have several URLs."""
        return ("postgresql", self._terms.address.name)

    @property
    def default_timeout_s(self) -> float:
        """See `Backend`."""
        return self._timeout_s

    @property
    def failover_s(self) -> float:
        """See `Backend`. There are no elections."""
        return 0.0

    @property
    def given_address(self) -> str:
        """See `Backend`."""
        return str(self._terms.address)

    def _begin(self) -> Local:
        exit_hooks.install_exit_hooks()
        fill_standard_streams()
        machine = KeyValueMachine()
        instance = Instance(self._terms, machine)
        instances().add(instance)
        return Local(instance, machine.view, Refresher(self._cell, self._refresh))

    def _local(self) -> Local:
        self.check()
        local = self._process_state.get()
        if self._cell.reader is not local.view:
            self._cell.freshness_offset = local.instance.copy.shown.freshness_offset
            self._cell.reader = local.view
            if self._is_closed:  # another thread closed the store in the meantime
                self._cell.reader = None
        return local

    @property
    def instance(self) -> Instance:
        """This process's `Instance`, which is created on first use. Raises `Closed` if the store was closed."""
        return self._local().instance

    def attach(self) -> None:
        """Create this process's `Instance` if necessary. Raises `Closed` if the store was closed."""
        self._local()

    def check(self) -> None:
        """Raise `Closed` if the store was closed."""
        if self._is_closed:
            raise Closed("the store is closed")

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Close this process's instance. If `graceful`, first wait up to `timeout` for writes and a snapshot."""
        self._is_closed = True
        self._cell.reader = None
        if (local := self._process_state.get_if_created()) is not None and local.instance in instances():
            local.refresher.stop()
            close_instance(local.instance, (CLOSE_TIMEOUT_S if timeout is None else timeout) if graceful else 0)
            instances().discard(local.instance)

    # ----------------------------------------------------------------------------------------------------------- calls

    def _instance_for(self, request: bytes) -> Instance:
        local = self._local()
        local.refresher.notice()
        if len(request) > MAX_REQUEST_BYTES:
            raise too_large_error(len(request))
        return local.instance

    def _resolve_timeout_s(self, timeout_s: float | None) -> float:
        if timeout_s is not None:
            check_seconds("timeout", timeout_s)
        if (timeout_s := self._timeout_s if timeout_s is None else timeout_s) <= 0:
            raise timeout_error("", is_sent=False)
        return timeout_s

    def _ask(self, request: bytes, timeout_s: float | None, *, is_read: bool) -> bytes:
        return submit_and_wait(
            self._instance_for(request), request, self._resolve_timeout_s(timeout_s), is_read=is_read
        )

    async def _ask_async(self, request: bytes, timeout_s: float | None, *, is_read: bool, leases: int = 0) -> bytes:
        return await submit_and_wait_async(
            self._instance_for(request), request, self._resolve_timeout_s(timeout_s), is_read=is_read, leases=leases
        )

    def send(self, request: bytes, timeout_s: float | None) -> bytes:
        """Execute an encoded write or lock request, and return the store's answer."""
        return self._ask(request, timeout_s, is_read=False)

    async def send_async(self, request: bytes, timeout_s: float | None) -> bytes:
        """The asyncio form of `send`."""
        return await self._ask_async(request, timeout_s, is_read=False)

    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """Run a read-only Redis command on the up-to-date copy, and return the decoded reply."""
        with unknown_outcome_as_timeout():
            return outcome(self._ask(encode(command), timeout_s, is_read=True))

    async def query_async(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """The asyncio form of `query`."""
        with unknown_outcome_as_timeout():
            return outcome(await self._ask_async(encode(command), timeout_s, is_read=True))

    # ----------------------------------------------------------------------------------------------------- the replica

    def fence(self, deadline: float | None) -> View:
        """Wait until the local copy reflects every acknowledged write, and return a view of it."""
        self._ask(b"", seconds_until(deadline), is_read=True)
        return self._process_state.get().view

    async def fence_async(self, deadline: float | None) -> View:
        """The asyncio form of `fence`."""
        await self._ask_async(b"", seconds_until(deadline), is_read=True)
        return self._process_state.get().view

    async def _refresh(self, leases: int, timeout_s: float) -> None:
        await self._ask_async(b"", timeout_s, is_read=True, leases=leases)

    def view(self, *, leased: bool = False) -> View | None:
        """Return a view of the local copy without waiting, or None if the store is closed.

        Always returns None if `leased` is true, because this backend leases key prefixes, never the whole store.
        """
        return None if leased or self._is_closed else self._local().view

    def watched_view(self) -> View:
        """Return a view of the local copy, and keep polling the database so that watchers see new changes.

        Raises if the store is closed or the instance has stopped permanently.
        """
        local = self._local()
        local.instance.check()
        self._cell.use.accept(watched_age_s(self.traits.poll_interval_s))
        local.refresher.notice()
        return local.view

    def allow_all_kinds(self) -> tuple[int, int, bool]:
        """Upgrade the store's format to allow every change that this version of tenure can write (rules 24 and 28).

        Returns (old limit, new limit, whether this call enabled seamless epochs). The limit is the highest allowed
        effect kind. See `rows.Epoch` for seamless epochs.
        """
        instance, deadline, states = self.instance, now_s() + self._timeout_s, list[tuple[int, bool, bool]]()
        while not states or not states[-1][2]:
            self.fence(deadline)
            instance.author.should_upgrade_format = True
            if (ledger := instance.copy.ledger) is not None:
                states.append((ledger.kinds, ledger.allows_seamless, is_upgraded(ledger)))
        return states[0][0], states[-1][0], not states[0][1]


class InstanceMonitor(Monitor[InstanceBackend]):
    """The `Monitor` of a store in PostgreSQL: reports the status and metrics of this process's instance."""

    def diagnosis(self) -> str:
        """Return an explanation to append to timeout errors. It is empty if this process has no instance yet."""
        return "" if (local := self.backend._process_state.get_if_created()) is None else local.instance.diagnosis()

    def overview(self) -> Overview:
        """Return the instance's status for the admin page. May block briefly to query the table sizes."""
        return report.build_overview(self.backend._process_state.get().instance)

    def metrics(self) -> Sequence[Metric]:
        """Return the instance's metrics without blocking, or an empty sequence if the store is closed."""
        return () if self.backend._is_closed else report.collect_metrics(self.backend.instance)

    def state_hash(self) -> int:
        """Return the hash of the store's data, after updating the local copy (which goes stale while idle)."""
        return self.backend.fence(None).state_hash


def finish_all() -> None:
    """At exit, let each instance finish its background work: a short-lived process may be writing a snapshot."""
    for instance in list(instances()):
        if instance.maintenance.is_busy:
            with contextlib.suppress(Overdue, RuntimeError):
                background().run(instance.finish, CLOSE_TIMEOUT_S)


instances = PerProcess(WeakSet[Instance]).get
exit_hooks.release_steps.append(finish_all)
