"""Implements the operations that operators can run on a member.

Each method validates a request, calls the engine and returns the result as JSON data. Errors propagate. All methods are
thread-safe. Only a few operations run at a time, so that they never delay status and metrics.

Admin addresses are not replicated. `MemberControl` learns them from the settings and from the add-member requests that
it handles.
"""

import contextlib
import threading
from collections import Counter
from typing import Any, cast
lazy from collections.abc import Callable, Iterator, Mapping

from tenure._process.fork_gate import get_logger
from tenure.admin import wire
from tenure.admin.host_operations import Leaders, take_snapshots
from tenure.engine.protocol import Change, Members
from tenure.errors import InvalidArgument, NotLeader, Overloaded, TenureError
lazy from tenure._observation.schema import MemberAddresses
lazy from tenure.engine.native import NativeEngine
lazy from tenure.engine.protocol import Engine, MemberChange, Membership

__all__ = ["MemberControl"]

logger = get_logger("tenure.admin")

MAX_CONCURRENT = 4


class MemberControl:
    """Runs admin operations, such as membership changes and snapshots, on one member."""

    def __init__(
        self,
        engine: Engine,
        *,
        admins: Mapping[int, str] | None = None,
        places: Mapping[str, str] | None = None,
        cluster: Callable[[], Mapping[str, Any]] = dict,
        peers: Mapping[int, str] | None = None,
    ) -> None:
        """Set up the admin operations for `engine`.

        Args:
            engine: the member's engine. The membership is read-only unless the engine implements `Members`.
            admins: the configured admin addresses, by member id.
            places: maps peer addresses to admin addresses. Used for a member that lost its disk and rejoined at the
                same address under a new id.
            cluster: a function that returns the cluster details that a new host needs to join. See `tenure.cli.join`.
            peers: the configured peer addresses, by member id. Used to find the original id of a replaced member.
        """
        self._engine = engine
        self._host = cast("NativeEngine", engine) if len(getattr(engine, "groups", ())) > 1 else None
        name_commands: Callable[[], None] | None = getattr(engine, "name_commands", None)
        if name_commands is not None:
            name_commands()
        self._admins = dict(admins or {})
        self._admin_by_peer_address = dict(places or {})
        self._cluster = cluster
        self._configured_ids = {address: id for id, address in (peers or {}).items()}
        self._lock = threading.Lock()
        self._slots = threading.BoundedSemaphore(MAX_CONCURRENT)

    def members(self) -> dict[str, Any]:
        """Return this member's view of the cluster membership."""
        return {
            "asked": self._engine.member_id,
            "leader": self._engine.leader,
            **self._membership_json(self._engine.configuration()),
        }

    def _membership_json(self, membership: Membership) -> dict[str, object]:
        share = getattr(self._engine, "_share", None)
        return wire.membership_json(membership, self.admins) | ({} if share is None else {"share": list(share)})

    def cluster(self) -> dict[str, Any]:
        """Return the details that a new host needs to join the cluster, including the current membership."""
        return {**self._cluster(), "membership": self.members()}

    def change_members(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Add, promote, demote, replace or remove members, and return the new membership as JSON data.

        Raises the same errors as `tenure.engine.Members`, or `Overloaded` if four operations are already running.

        Args:
            request: the decoded body of the HTTP request, with the changes.
            who: identifies the client in the log.
        """
        changes, admins = wire.parse_changes(request)
        timeout = wire.parse_timeout(request)
        with self.operation() as engine:
            logger.info(
                "%s requested a membership change: %s",
                who,
                ", ".join(f"{item.change} {item.id}" for item in changes),
                extra={"event": "change_asked", "member": self._engine.member_id, "who": who},
            )
            membership = apply_member_changes(engine, changes, timeout)
        with self._lock:
            self._admins |= admins
        return self._membership_json(membership)

    def transfer_leader(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Transfer leadership in every group, and return the new leader as JSON data.

        Raises the same errors as `Engine.transfer_leadership`, or `Overloaded` if four operations are already running.

        Args:
            request: the decoded body of the HTTP request, with the optional fields `target`, `spread` and `timeout_s`.
            who: identifies the client in the log.
        """
        wire.check_known_fields(request, "target", "spread", "timeout_s")
        target, timeout, spread = (
            wire.parse_transfer_target(request),
            wire.parse_timeout(request),
            request.get("spread", False),
        )
        if not isinstance(spread, bool) or (spread and target is not None):
            raise InvalidArgument(
                "spread: must be true or false, and cannot be true if a target is specified", field="spread"
            )
        if self._host is None and spread:  # leadership cannot be spread with only one group
            if (leader := self._engine.leader) is None:
                raise NotLeader("no leader is known")
            return {"leader": leader}
        if self._host is None and target is not None and target == self._engine.member_id == self._engine.leader:
            return {"leader": target}  # the target is already the leader
        with self._operation_slot():
            logger.info(
                "%s requested a leadership transfer; target: %s",
                who,
                target or ("all voters" if spread else "any"),
                extra={"event": "transfer_asked", "member": self._engine.member_id, "who": who},
            )
            if self._host is None:
                return {"leader": self._engine.transfer_leadership(target, timeout=timeout)}
            return move_leaders(Leaders(self._host, timeout), target, spread=spread)

    def take_snapshot(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Take a snapshot of this member's state in every group, and return the snapshots' log indexes as JSON data.

        Raises the same errors as `Members.take_snapshot`, or `Overloaded` if four operations are already running.

        Args:
            request: the decoded body of the HTTP request, with the optional field `timeout_s`.
            who: identifies the client in the log.
        """
        wire.check_known_fields(request, "timeout_s")
        timeout = wire.parse_timeout(request)
        with self.operation() as engine:
            logger.info("%s requested a snapshot", who, extra={"event": "snapshot_asked", "who": who})
            if self._host is None:
                return {"member": self._engine.member_id, "index": engine.take_snapshot(timeout=timeout)}
            indexes = take_snapshots(self._host, timeout)
            return {"member": self._engine.member_id, "index": indexes[0], "indexes": indexes}

    @property
    def admins(self) -> dict[int, str]:
        """The known admin addresses, by member id."""
        with self._lock:
            known = dict(self._admins)
        with contextlib.suppress(TenureError):  # the engine was closed during the request
            for member in self._engine.configuration().members if self._admin_by_peer_address else ():
                if member.id not in known and member.address in self._admin_by_peer_address:
                    known[member.id] = self._admin_by_peer_address[member.address]
        return known

    def addresses(self) -> dict[str, dict[str, Any]]:
        """Return the `members` field of a report, which maps each id to the member's addresses and voter status.

        The entry of a member that rejoined under a new id also has `settings_id`: the original id in the settings.
        """
        admins, membership = self.admins, self._engine.configuration()
        by_id: dict[str, MemberAddresses] = {}
        for member in membership.members:
            by_id[str(member.id)] = {
                "peer": member.address,
                "redis": None,
                "admin": admins.get(member.id),
                "voter": member.voter,
            }
            settings_id = self._configured_ids.get(member.address or "")
            if settings_id is not None and settings_id < member.id and membership.member(settings_id) is None:
                by_id[str(member.id)]["settings_id"] = settings_id
        return {id: dict(addresses) for id, addresses in by_id.items()}

    def leader_hint(self, error: NotLeader) -> tuple[int | None, str | None]:
        """Return the leader's id and admin address, according to `error` or the engine. Each is None if unknown."""
        leader = error.leader or self._engine.leader
        if leader is None or leader == self._engine.member_id:
            return None, None
        return leader, self.admins.get(leader)

    @contextlib.contextmanager
    def _operation_slot(self) -> Iterator[None]:
        if not self._slots.acquire(blocking=False):
            raise Overloaded("too many admin operations are in progress: try again later", limit="admin_operations")
        try:
            yield
        finally:
            self._slots.release()

    @contextlib.contextmanager
    def operation(self) -> Iterator[Members]:
        """Yield the engine for one admin operation. Raises `Overloaded` if four operations are already running."""
        engine = self._engine
        if not isinstance(engine, Members):
            raise wire.HttpRefusal(f"{type(engine).__name__} does not support this operation", http_code="unsupported")
        with self._operation_slot():
            yield engine


def move_leaders(leaders: Leaders, target: int | None, *, spread: bool) -> dict[str, object]:
    """Transfer leadership on a host with several groups."""
    if spread:
        leaders.spread()
    elif target is None:
        leaders.give_up()
    else:
        leaders.gather(target)
    current = leaders.current()
    return {"leader": current[0], "groups_led": {str(id): count for id, count in sorted(Counter(current).items())}}


def apply_member_changes(engine: Members, changes: list[MemberChange], timeout: float) -> Membership:
    """Apply membership changes. A single change uses its own engine method; several form one joint change."""
    if len(changes) > 1:
        return engine.change_members(changes, timeout=timeout)
    single = changes[0]
    match single.change:
        case Change.ADD_LEARNER:
            return engine.add_learner(single.id, single.address or "", timeout=timeout)
        case Change.ADD_VOTER:
            return engine.add_voter(single.id, single.address or "", timeout=timeout)
        case Change.PROMOTE:
            return engine.promote(single.id, timeout=timeout)
        case Change.DEMOTE:
            return engine.demote(single.id, timeout=timeout)
        case Change.REPLACE:
            return engine.replace(single.id, timeout=timeout)
        case Change.REMOVE:
            return engine.remove(single.id, timeout=timeout)
