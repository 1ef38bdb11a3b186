"""An implementation of tenure's `Engine` protocol on top of the Raft library PySyncObj.

The engine is not a `LeaseProvider`, because PySyncObj followers can vote for another member at any time (see
README.md). Instead, every read commits an empty command to prove that this member is up to date.
"""

import contextlib
import logging
import queue
import threading
import time
from concurrent.futures import Future, wait
from functools import partial
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable, Mapping

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated

from tenure import errors
from tenure.engine import Command, MemberInfo, Membership, ProposalResult, SnapshotMachine, State, Status

logger = logging.getLogger(__name__)

TIMEOUT_S = 10.0  # the default for every call
READ_ATTEMPT_S = 1.0  # after this time, a read assumes that its command was lost
TICK_S = 0.01
ROLES = (State.FOLLOWER, State.CANDIDATE, State.LEADER)  # indexed by PySyncObj's state number
# These failures guarantee that the command will never be applied, so only they are safe to retry.
NOT_APPLIED = {FAIL_REASON.QUEUE_FULL, FAIL_REASON.MISSING_LEADER, FAIL_REASON.NOT_LEADER, FAIL_REASON.DISCARDED}


class MachineConsumer(SyncObjConsumer):
    """Passes PySyncObj's commands and snapshots to a state machine."""

    def __init__(self, machine: SnapshotMachine, lock: threading.Lock) -> None:
        super().__init__()
        self._machine, self._lock = machine, lock

    @replicated
    def apply(self, data: bytes) -> ProposalResult | errors.Refused:
        """Apply one command. PySyncObj does not reveal an entry's term, so the term is always 0."""
        index = self._syncObj.raftLastApplied + 1
        try:
            with self._lock:
                [answer] = self._machine.apply([Command(index, 0, data)]) if data else [None]
        except errors.Refused as refusal:
            answer = refusal
        return answer if isinstance(answer, errors.Refused) else ProposalResult(index, 0, answer)

    def _serialize(self) -> list[bytes]:
        return list(self._machine.snapshot())

    def _deserialize(self, data: list[bytes]) -> None:
        with self._lock:
            self._machine.restore(data)


class PySyncObjEngine:
    """A cluster member. Thread-safe: all changes to PySyncObj's state happen on a dedicated thread.

    Attributes:
        member_id: this member's id.
        state_machine: the machine that the commands are applied to.
        lock: held while the machine changes. Acquire it after `lease_read()` to read the machine.
    """

    def __init__(
        self, machine: SnapshotMachine, directory: str | Path, member_id: int, members: Mapping[int, str], **conf: Any
    ) -> None:
        """Start the member. `members` maps ids to addresses, and `conf` is passed to `SyncObjConf`."""
        self.member_id, self.state_machine, self.lock = member_id, machine, threading.Lock()
        self._members = dict(members)
        self._ids = {address: id for id, address in members.items()}
        Path(directory).mkdir(parents=True, exist_ok=True)
        settings = SyncObjConf(
            journalFile=str(Path(directory, "journal")),
            fullDumpFile=str(Path(directory, "snapshot")),
            autoTick=False,
            useFork=False,
            maxBindRetries=1,
            commandsWaitLeader=False,  # otherwise a queued command could be applied after its timeout
            **{"appendEntriesPeriod": 2 * TICK_S, "connectionRetryTime": 0.2, **conf},
        )
        self._consumer = MachineConsumer(machine, self.lock)
        self._raft = SyncObj(members[member_id], members.values(), settings, consumers=[self._consumer])
        self._report = self._raft.getStatus()  # replaced whole after each tick, so readers see consistent fields
        self._failure: str | None = None
        self._is_closed = False
        self._steps: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._stopped: Future[None] = Future()
        threading.Thread(target=self._run, name=f"pysyncobj-{member_id}", daemon=True).start()

    @property
    def state(self) -> State:
        """This member's role, or whether it has failed or is closed."""
        return self.status().state

    @property
    def leader(self) -> int | None:
        """The id of the presumed leader."""
        return self.status().leader

    def propose(self, data: bytes, *, timeout: float | None = None, forward: bool = True) -> ProposalResult:
        """Replicate a command, and return once this member has applied it."""
        if not data:
            raise errors.InvalidArgument("data: a command must contain at least one byte", field="data")
        return self._commit(bytes(data), deadline_after(timeout), forward=forward)

    def linearizable_read(self, *, timeout: float | None = None) -> int:
        """Commit an empty command, which ensures that all previously acknowledged writes are applied locally."""
        deadline = deadline_after(timeout)
        while time.monotonic() < deadline:
            with contextlib.suppress(errors.OutcomeUnknown, errors.Timeout):  # an empty command is safe to retry
                return self._commit(b"", min(deadline, deadline_after(READ_ATTEMPT_S))).index
        raise errors.Timeout("no quorum confirmed the read in time")

    def verify_leader(self, *, timeout: float | None = None) -> None:
        """Confirm leadership by committing an entry and checking that the term is unchanged."""
        deadline, term = deadline_after(timeout), self._leading_term()
        self.linearizable_read(timeout=deadline - time.monotonic())
        if self._raft.raftCurrentTerm != term:
            raise self._not_leader()

    def transfer_leadership(self, target: int | None = None, *, timeout: float | None = None) -> int:
        """Ask `target`, or the most suitable member, to take over. Returns the new leader's id."""
        deadline, term = deadline_after(timeout), self._leading_term()
        if target is not None and (target == self.member_id or target not in self._members):
            raise errors.InvalidArgument(f"target: {target} is not the id of another member", field="target")
        _, reason = self._call(partial(self._raft.transferLeadership, self._members.get(target)), deadline)
        if reason == FAIL_REASON.NOT_LEADER:
            raise self._not_leader()
        if reason == FAIL_REASON.REQUEST_DENIED:
            raise errors.ProposalRefused("the target has not caught up with the log; try again")
        while (status := self.status()).term == term or status.leader is None:
            self._check(deadline)
            time.sleep(TICK_S)
        if status.leader == self.member_id or target not in {None, status.leader}:
            raise errors.ProposalRefused(f"the target did not take over; member {status.leader} leads")
        return status.leader

    def status(self) -> Status:
        """Return this member's status. PySyncObj does not report where its log begins and ends."""
        report = self._report
        address = report["leader"] and report["leader"].address
        return Status(
            member_id=self.member_id,
            state=State.CLOSED if self._is_closed else State.FAILED if self._failure else ROLES[report["state"]],
            term=report["raft_term"],
            leader=self._ids.get(address),
            leader_address=address,
            commit_index=report["commit_idx"],
            applied_index=report["last_applied"],
            first_index=0,
            last_index=report["commit_idx"],
            lease_remaining_ns=0,
            failure=self._failure,
            counters={},
        )

    def configuration(self) -> Membership:
        """Return the members, which never change."""
        members = tuple(
            MemberInfo(id, address, voter=True, learner=False, outgoing=False, leader=id == self.leader)
            for id, address in sorted(self._members.items())
        )
        return Membership(index=0, voters=tuple(sorted(self._members)), members=members)

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Stop the member. With `graceful`, a leader first tries to hand leadership over."""
        if graceful:
            with contextlib.suppress(errors.Refused):  # fall back to a normal election
                self.transfer_leadership(timeout=1.0 if timeout is None else timeout)
        self._is_closed = True
        self._stopped.result()

    def _run(self) -> None:
        try:
            while not self._is_closed:
                for _ in range(self._steps.qsize()):
                    self._steps.get()()
                self._raft.doTick(TICK_S)
                self._report = self._raft.getStatus()
        except Exception as error:  # the state machine may be inconsistent, so stop the member
            logger.exception("member %d has failed", self.member_id)
            self._failure = repr(error)
        finally:
            self._raft.destroy()
            self._stopped.set_result(None)

    def _commit(self, data: bytes, deadline: float, *, forward: bool = True) -> ProposalResult:
        while True:
            self._check(deadline)
            if not forward:
                self._leading_term()
            result, reason = self._call(partial(self._consumer.apply, data), deadline)
            if isinstance(result, errors.Refused):
                raise result
            if reason == FAIL_REASON.SUCCESS:
                return result
            if reason not in NOT_APPLIED:
                raise errors.OutcomeUnknown("the command was sent, but no answer came: it may or may not take effect")
            time.sleep(TICK_S)

    def _call(self, method: Callable[..., None], deadline: float) -> tuple[Any, int]:
        """Call a PySyncObj method on the member's thread, and return its result and `FAIL_REASON`."""
        answer: Future[tuple[Any, int]] = Future()
        self._steps.put(partial(method, callback=lambda *outcome: answer.set_result(outcome)))
        wait([answer, self._stopped], min(deadline - time.monotonic(), threading.TIMEOUT_MAX), "FIRST_COMPLETED")
        return answer.result() if answer.done() else (None, FAIL_REASON.UNKNOWN_OUTCOME)

    def _check(self, deadline: float) -> None:
        if self._is_closed:
            raise errors.Closed("the engine is closed")
        if self._failure:
            raise errors.MemberFailed(f"the member has failed: {self._failure}")
        if time.monotonic() >= deadline:
            raise errors.Timeout("no leader took the request in time")

    def _leading_term(self) -> int:
        if (status := self.status()).state is not State.LEADER:
            raise self._not_leader()
        return status.term

    def _not_leader(self) -> errors.NotLeader:
        status = self.status()
        return errors.NotLeader("this member does not lead", leader=status.leader, address=status.leader_address)


def deadline_after(timeout: float | None) -> float:
    """Convert a timeout to a monotonic deadline."""
    return time.monotonic() + (TIMEOUT_S if timeout is None else timeout)
