"""The PostgreSQL instance that a holder runs for all processes on its machine."""

import asyncio
import contextlib
from typing import Any
lazy from collections.abc import Mapping, Sequence

from tenure._api import problems
from tenure._postgresql import report
from tenure._postgresql.calls import MAX_REQUEST_BYTES, MAX_VALUE_BYTES
from tenure._postgresql.instance import Instance
from tenure._postgresql.instance_calls import CLOSE_TIMEOUT_S, await_first_copy, close_instance, submit_and_wait
from tenure._process.background import Overdue, background
from tenure._process.restarts import Supervisor
from tenure._shared.postgresql.channel_server import ChannelServer
from tenure._shared.postgresql.rendezvous import SECRET_ARGUMENT_NAMES, CopyArguments
from tenure._shared.tenants import END_SESSION_TIMEOUT_S, create_exporter
from tenure._store.machine import KeyValueMachine

EXIT_CHECK_INTERVAL_S = 1.0  # how often to check for exited processes


class CopyTenant:
    """A `Tenant` that keeps a local copy of a PostgreSQL store."""

    def __init__(self, arguments: Mapping[str, Any], channel_listener: int) -> None:
        terms, self._timeout_s = CopyArguments.from_plain(arguments)
        self.machine = KeyValueMachine()
        self.exporter, self.not_exported = create_exporter(self.machine)
        self._instance = Instance(terms, self.machine)
        self._serving: asyncio.Task[None] | None = None
        self._is_closed = False
        try:
            background().run(lambda: self._begin(channel_listener))
            await_first_copy(self._instance)
        except BaseException:
            self.close(graceful=False)
            raise

    async def _begin(self, channel_listener: int) -> None:
        if self.exporter is not None:
            self.exporter.begin()
            self._instance.on_change = self._update_exporter
        self._serving = background().spawn(self._serve(ChannelServer(self._instance, channel_listener)))
        await asyncio.sleep(0)  # let the task start, so that its `finally` runs even if it is cancelled

    def _update_exporter(self) -> None:
        if self.exporter is not None:
            self.exporter.tend(self._instance.index)

    async def _serve(self, server: ChannelServer) -> None:
        try:
            await Supervisor("sharing the copy of the store", log=problems.log_restart).run_async(self._tend_exporter)
        finally:
            server.close()
            self._instance.on_change = None
            if self.exporter is not None:
                self.exporter.end()

    async def _tend_exporter(self) -> None:
        while True:
            await asyncio.sleep(EXIT_CHECK_INTERVAL_S)
            self._update_exporter()

    async def _end(self) -> None:
        if self._serving is not None:
            self._serving.cancel()
            await asyncio.wait([self._serving])

    def introduction(self) -> dict[str, Any]:
        """See `Tenant`."""
        return {
            "call_timeout_s": self._timeout_s,
            "failover_s": 0.0,
            "shutdown_timeout_s": CLOSE_TIMEOUT_S,
            "max_unit_bytes": MAX_VALUE_BYTES,
            "max_frame_bytes": MAX_REQUEST_BYTES,
            "freshness_place": self._instance.copy.shown.freshness_offset,
        }

    def answer(self, name: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        """See `Tenant`. Only plain data can pass between processes."""
        if name == "obstacle":
            return self._instance.diagnosis()
        if name == "metrics":
            return [tuple(metric) for metric in report.collect_metrics(self._instance)]
        return tuple(report.build_overview(self._instance)) if name == "overview" else NotImplemented

    def note_arguments(self, arguments: Sequence[Mapping[str, Any]]) -> None:
        """See `Tenant`. Collects every process's password, since a rotation may invalidate older passwords."""
        passwords = (given.get(SECRET_ARGUMENT_NAMES["password"]) for given in arguments)
        self._instance.terms.address.other_passwords = list(filter(None, passwords))

    def end_session(self, last_word: bytes) -> None:
        """See `Tenant`."""
        if self._instance.last_error is None:
            submit_and_wait(self._instance, last_word, END_SESSION_TIMEOUT_S, is_read=False)

    def failure(self) -> None:
        """Return None, since an instance recovers on its own."""

    def report_restart(self, message: str) -> None:
        """Do nothing, since an instance has no status of its own. The failure is in the log."""

    def has_failed_permanently(self) -> bool:
        """Return False, since an instance recovers on its own."""
        return False

    def expect_end(self) -> None:
        """Do nothing, since an instance has no leadership to transfer."""

    def close_endpoints(self) -> None:
        """Do nothing, since an instance listens on no ports."""

    def close(self, *, graceful: bool, timeout: float | None = None) -> None:
        """See `Tenant`."""
        if not self._is_closed:
            self._is_closed = True
            try:
                close_instance(self._instance, (CLOSE_TIMEOUT_S if timeout is None else timeout) if graceful else 0)
            finally:
                with contextlib.suppress(Overdue, RuntimeError):
                    background().run(self._end, 1.0)
