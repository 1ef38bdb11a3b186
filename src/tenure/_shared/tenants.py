"""`Tenant`: the interface to the store that a holder runs. `MemberTenant` implements it for a Raft member."""

import contextlib
import dataclasses
import time
from typing import Any, Protocol, cast
lazy from collections.abc import Mapping, Sequence
lazy from pathlib import Path

from tenure._host.attached.exporter import Exporter
from tenure._host.attached.local_front import LocalFrontEnd
from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import delaying_forks
from tenure._shared import release_on_death
from tenure.config import failover_seconds
from tenure.engine._arguments import MemberArguments
from tenure.engine._opening import open_engine
from tenure.engine._runtime.transient_failures import Reopening, transient_failure
from tenure.engine.protocol import State, Status
from tenure.errors import Closed, DirectoryLocked, InvalidArgument, TenureError
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.admin.report import MemberReport
lazy from tenure.engine._network.front_ends import HostFacts
lazy from tenure.engine.native import NativeEngine

# The engine's attributes and methods that attached processes may use.
ENGINE_ATTRIBUTES = {"applied_index", "cluster", "directory", "leader", "member_id", "port", "redis_address", "state"}
ENGINE_QUERIES = {
    "_replace_snapshot",
    "configuration",
    "peers",
    "status",
    "take_snapshot",
    "verify_leader",
    "wait_for_leader",
}
ENGINE_CHANGES = {
    "add_learner",
    "add_voter",
    "change_members",
    "demote",
    "promote",
    "remove",
    "replace",
    "transfer_leadership",
}

# How long to wait for the data lock, which a dying holder may release just after the holder lock.
DATA_LOCK_TIMEOUT_S = 0.5
RETRY_S = 0.02
END_SESSION_TIMEOUT_S = 0.25  # how long a closing holder waits for the group to end a session


class Tenant(Protocol):
    """The store that a holder runs. It serves requests from attached processes until it is closed. Thread-safe.

    Attributes:
        exporter: shares the store's memory with other processes. None if the memory cannot be shared.
        not_exported: the reason to report if the memory is not shared.
    """

    machine: KeyValueMachine
    exporter: Exporter | None
    not_exported: str

    def introduction(self) -> dict[str, Any]:
        """Return the tenant's fields for the handshake reply."""

    def answer(self, name: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        """Handle a call from an attached process. Returns `NotImplemented` for an unknown call."""

    def note_arguments(self, arguments: Sequence[Mapping[str, Any]]) -> None:
        """Called with the arguments of all open stores, newest first."""

    def end_session(self, last_word: bytes) -> None:
        """Close a detached process's deduplication session by submitting its final request, `last_word`."""

    def failure(self) -> str | None:
        """Return the cause if the tenant has failed and should be reopened now, otherwise None."""

    def report_restart(self, message: str) -> None:
        """Show operators that a thread of the holder has failed, and is being restarted."""

    def has_failed_permanently(self) -> bool:
        """Whether the tenant has failed in a way that rules out reopening it automatically."""

    def expect_end(self) -> None:
        """Prepare for shutdown. Keep serving, but give up anything (like leadership) that could stall other hosts."""

    def close_endpoints(self) -> None:
        """Free the tenant's ports for a successor."""

    def close(self, *, graceful: bool, timeout: float | None = None) -> None:
        """Stop the tenant. Idempotent."""


def create_exporter(machine: KeyValueMachine) -> tuple[Exporter | None, str]:
    """Return an `Exporter` (None on failure), and the reason to report if the store's memory is not shared."""
    try:
        return Exporter(machine), "the member is not running"
    except OSError as error:
        return None, f"the process that holds the member cannot share its memory: {error}"


class MemberTenant:
    """A `Tenant` that runs a Raft member."""

    def __init__(self, directory: Path, arguments: Mapping[str, Any], channel_listener: int) -> None:
        given = MemberArguments.from_plain(arguments)
        self.exporter: Exporter | None = None
        self.not_exported = "the member is not running"
        self.engine = self._open(directory, given, channel_listener)
        self.machine = cast("KeyValueMachine", self.engine.state_machine)
        self._report: MemberReport | None = None
        self._reopening = Reopening()
        self._endpoints = contextlib.ExitStack()
        try:
            if given.admin is not None:
                with delaying_forks():
                    from tenure.admin.embedded import start_admin
                    from tenure.coordinator.coordinator import Coordinator

                self._endpoints.enter_context(start_admin(self.engine, Coordinator(self.engine), given))
        except BaseException:
            self.engine.close(graceful=False)
            raise

    def _open(self, directory: Path, arguments: MemberArguments, channel_listener: int) -> NativeEngine:
        deadline = monotonic_s() + DATA_LOCK_TIMEOUT_S
        while True:
            try:
                engine = open_engine(directory, arguments, [lambda _: LocalFrontEnd(channel_listener), self._export])
            except DirectoryLocked:
                if monotonic_s() > deadline:
                    raise
                time.sleep(RETRY_S)
            else:
                engine._worker_read_counts = None if self.exporter is None else self.exporter.read_counts
                return engine

    def _export(self, facts: HostFacts) -> Exporter | None:
        self.exporter, self.not_exported = create_exporter(cast("KeyValueMachine", facts.state_machine))
        return self.exporter

    def introduction(self) -> dict[str, Any]:
        """See `Tenant`."""
        config = self.engine.config
        return {
            "call_timeout_s": config.call_timeout_s,
            "failover_s": failover_seconds(config.election_timeout_s),
            "shutdown_timeout_s": config.shutdown_timeout_s,
            "max_unit_bytes": config.options()["max_unit_bytes"],
            "max_frame_bytes": config.max_frame_bytes,
            release_on_death.RELEASE_ON_DEATH_FEATURE: True,
        }

    def answer(self, name: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        """See `Tenant`."""
        if name == "obstacle":
            return self.engine._calls.diagnosis()
        if name == "report":
            return self._member_report()
        if name in ENGINE_ATTRIBUTES:
            return getattr(self.engine, name)
        if name not in ENGINE_QUERIES | ENGINE_CHANGES:
            return NotImplemented
        try:
            result = getattr(self.engine, name)(*arguments, **named)
        except Closed:  # a failed member raises this too, and the caller would then wait for another holder
            self.engine._calls.check_running()
            raise
        except (TypeError, ValueError, AttributeError) as error:
            raise error if isinstance(error, TenureError) else InvalidArgument(f"{name}: {error}") from None
        return dataclasses.replace(result, counters=dict(result.counters)) if isinstance(result, Status) else result

    def _member_report(self) -> dict[str, Any]:
        """Return the member's status for the metrics collectors in attached processes."""
        with delaying_forks():
            from tenure.admin.embedded import report_of
            from tenure.coordinator.coordinator import Coordinator

        self._report = self._report or report_of(Coordinator(self.engine))
        return self._report.status()

    def note_arguments(self, arguments: Sequence[Mapping[str, Any]]) -> None:
        """Do nothing, since a member's arguments change only when it is reopened."""

    def end_session(self, last_word: bytes) -> None:
        """See `Tenant`."""
        if self.engine.leader is not None:
            self.engine.propose(last_word, timeout=END_SESSION_TIMEOUT_S)

    def release(self, request: bytes) -> None:
        """Release a dead process's lock. Blocks during an election."""
        self.engine.propose(request, repeatable=True)

    def failure(self) -> str | None:
        """See `Tenant`."""
        cause = transient_failure(self.engine)
        return cause if cause is not None and self._reopening.is_due(self.engine, cause) else None

    def report_restart(self, message: str) -> None:
        """See `Tenant`."""
        self.engine._lifecycle.report_restart(message)

    def has_failed_permanently(self) -> bool:
        """See `Tenant`."""
        return self.engine.state is State.FAILED and transient_failure(self.engine) is None

    def expect_end(self) -> None:
        """Transfer leadership and release the read grant."""
        timeout_s = min(self.engine.config.election_timeout_s, self.engine.config.shutdown_timeout_s)
        with contextlib.suppress(TenureError):  # not the leader, or no other member can take over
            if len(self.engine.configuration().voters) > 1:
                self.engine.transfer_leadership(timeout=timeout_s)
        with contextlib.suppress(TenureError):
            self.engine._release_grant(timeout_s)

    def close_endpoints(self) -> None:
        """See `Tenant`."""
        self._endpoints.close()

    def close(self, *, graceful: bool, timeout: float | None = None) -> None:
        """See `Tenant`."""
        try:
            self.close_endpoints()
        finally:
            self.engine.close(graceful=graceful, timeout=timeout)
