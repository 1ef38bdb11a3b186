"""`MemberControl`: the operations that a running member offers to operators, one method for each.

Each method turns a checked request into a call of the engine, and the result into JSON. Errors pass through. Any thread
may call the methods. Only a few operations run at a time, so that they never delay status and metrics.

The group does not store admin addresses. `MemberControl` learns them from the settings, and from the requests that add
members through it.
"""

from __future__ import annotations

import contextlib
import threading
from collections import Counter
from typing import TYPE_CHECKING, Any, cast

from tenure._process.fork_gate import get_logger
from tenure.admin import wire
from tenure.admin.host_operations import Leaders, take_snapshots
from tenure.engine.protocol import Change, Members
from tenure.errors import InvalidArgument, NotLeader, Overloaded, TenureError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from tenure.engine.native import NativeEngine
    from tenure.engine.protocol import Engine, MemberChange, Membership

__all__ = ["MemberControl"]

logger = get_logger("tenure.admin")

AT_A_TIME = 4


class MemberControl:
    """Carries out requests on one member."""

    def __init__(
        self,
        engine: Engine,
        *,
        admins: Mapping[int, str] | None = None,
        places: Mapping[str, str] | None = None,
        cluster: Callable[[], Mapping[str, Any]] = dict,
        peers: Mapping[int, str] | None = None,
    ) -> None:
        """Control `engine`.

        Args:
            engine: the member. Unless it is a `Members`, its membership is read-only.
            admins: admin addresses of members, by id, as far as the settings know them.
            places: admin addresses by peer address, since a member that lost its disk returns at the same address under
                a new id.
            cluster: returns the invitation for a joining host: see `tenure.cli.join`.
            peers: peer addresses by id, as the settings list them. They show which member has replaced which.
        """
        self._engine = engine
        self._host = cast("NativeEngine", engine) if len(getattr(engine, "groups", ())) > 1 else None
        name_commands: Callable[[], None] | None = getattr(engine, "name_commands", None)
        if name_commands is not None:
            name_commands()
        self._admins = dict(admins or {})
        self._places = dict(places or {})
        self._cluster = cluster
        self._settings_ids = {address: id for id, address in (peers or {}).items()}
        self._lock = threading.Lock()
        self._slots = threading.BoundedSemaphore(AT_A_TIME)

    def members(self) -> dict[str, Any]:
        """Return the membership as this member knows it."""
        return {
            "asked": self._engine.member_id,
            "leader": self._engine.leader,
            **self._membership_json(self._engine.configuration()),
        }

    def _membership_json(self, membership: Membership) -> dict[str, Any]:
        share = getattr(self._engine, "_share", None)
        return wire.membership_json(membership, self.admins) | ({} if share is None else {"share": list(share)})

    def cluster(self) -> dict[str, Any]:
        """Return the invitation for a joining host, with the membership."""
        return {**self._cluster(), "membership": self.members()}

    def change_members(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Add, promote, demote, replace or remove members, and return the new membership as JSON data.

        It raises the errors of `tenure.engine.Members`, and `Overloaded` while four operations are in progress.

        Args:
            request: the decoded body of the HTTP request, with the changes.
            who: identifies the client in the log.
        """
        changes, admins = wire.changes_of(request)
        timeout = wire.timeout_of(request)
        with self.operation() as engine:
            logger.info(
                "%s asks for: %s",
                who,
                ", ".join(f"{one.change} {one.id}" for one in changes),
                extra={"event": "change_asked", "member": self._engine.member_id, "who": who},
            )
            made = change(engine, changes, timeout)
        with self._lock:
            self._admins |= admins
        return self._membership_json(made)

    def transfer_leader(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Transfer leadership in every group, and return the new leader as JSON data.

        It raises the errors of `Engine.transfer_leadership`, and `Overloaded` while four operations are in progress.

        Args:
            request: the decoded body of the HTTP request, with the optional fields `target`, `spread` and `timeout_s`.
            who: identifies the client in the log.
        """
        wire.fields(request, "target", "spread", "timeout_s")
        target, timeout, spread = wire.target_of(request), wire.timeout_of(request), request.get("spread", False)
        if not isinstance(spread, bool) or (spread and target is not None):
            raise InvalidArgument("spread: must be true or false, and true excludes a target", field="spread")
        if self._host is None and spread:  # one leader is always spread evenly
            if (leader := self._engine.leader) is None:
                raise NotLeader("no leader is known")
            return {"leader": leader}
        if self._host is None and target is not None and target == self._engine.member_id == self._engine.leader:
            return {"leader": target}  # the target already leads
        with self._slot():
            logger.info(
                "%s asks to transfer leadership; target: %s",
                who,
                target or ("all voters" if spread else "any"),
                extra={"event": "transfer_asked", "member": self._engine.member_id, "who": who},
            )
            if self._host is None:
                return {"leader": self._engine.transfer_leadership(target, timeout=timeout)}
            return move_leaders(Leaders(self._host, timeout), target, spread=spread)

    def take_snapshot(self, request: Mapping[str, Any], who: str) -> dict[str, Any]:
        """Take a snapshot of this member's state in every group, and return the covered indexes as JSON data.

        It raises the errors of `Members.take_snapshot`, and `Overloaded` while four operations are in progress.

        Args:
            request: the decoded body of the HTTP request, with the optional field `timeout_s`.
            who: identifies the client in the log.
        """
        wire.fields(request, "timeout_s")
        timeout = wire.timeout_of(request)
        with self.operation() as engine:
            logger.info("%s asks for a snapshot", who, extra={"event": "snapshot_asked", "who": who})
            if self._host is None:
                return {"member": self._engine.member_id, "index": engine.take_snapshot(timeout=timeout)}
            indexes = take_snapshots(self._host, timeout)
            return {"member": self._engine.member_id, "index": indexes[0], "indexes": indexes}

    @property
    def admins(self) -> dict[int, str]:
        """The admin addresses that are known, by member."""
        with self._lock:
            known = dict(self._admins)
        with contextlib.suppress(TenureError):  # the engine was closed during the request
            for one in self._engine.configuration().members if self._places else ():
                if one.id not in known and one.address in self._places:
                    known[one.id] = self._places[one.address]
        return known

    def addresses(self) -> dict[str, dict[str, Any]]:
        """Return the `members` field of a report: by id, each member's addresses and whether it votes.

        A member that has replaced another also has `settings_id`, the id that the settings list at its address.
        """
        admins, membership = self.admins, self._engine.configuration()
        found: dict[str, dict[str, Any]] = {}
        for one in membership.members:
            found[str(one.id)] = {"peer": one.address, "redis": None, "admin": admins.get(one.id), "voter": one.voter}
            listed = self._settings_ids.get(one.address or "")
            if listed is not None and listed < one.id and membership.member(listed) is None:
                found[str(one.id)]["settings_id"] = listed
        return found

    def leader_hint(self, error: NotLeader) -> tuple[int | None, str | None]:
        """Return the id and the admin address of the leader that `error` or the engine names; None where unknown."""
        leader = error.leader or self._engine.leader
        if leader is None or leader == self._engine.member_id:
            return None, None
        return leader, self.admins.get(leader)

    @contextlib.contextmanager
    def _slot(self) -> Iterator[None]:
        if not self._slots.acquire(blocking=False):
            raise Overloaded("too many operations are in progress", limit="admin_operations")
        try:
            yield
        finally:
            self._slots.release()

    @contextlib.contextmanager
    def operation(self) -> Iterator[Members]:
        """Provide the engine for one operation, within the limit on concurrent operations."""
        engine = self._engine
        if not isinstance(engine, Members):
            raise wire.HttpRefusal(f"{type(engine).__name__} cannot do that", http_code="unsupported")
        with self._slot():
            yield engine


def move_leaders(leaders: Leaders, target: int | None, *, spread: bool) -> dict[str, Any]:
    """Carry out a transfer on a host with several groups."""
    if spread:
        leaders.spread()
    elif target is None:
        leaders.give_up()
    else:
        leaders.gather(target)
    found = leaders.current()
    return {"leader": found[0], "groups_led": {str(id): count for id, count in sorted(Counter(found).items())}}


def change(engine: Members, changes: list[MemberChange], timeout: float) -> Membership:
    """Apply one change by its own engine call, or several as one joint change."""
    if len(changes) > 1:
        return engine.change_members(changes, timeout=timeout)
    one = changes[0]
    match one.change:
        case Change.ADD_LEARNER:
            return engine.add_learner(one.id, one.address or "", timeout=timeout)
        case Change.ADD_VOTER:
            return engine.add_voter(one.id, one.address or "", timeout=timeout)
        case Change.PROMOTE:
            return engine.promote(one.id, timeout=timeout)
        case Change.DEMOTE:
            return engine.demote(one.id, timeout=timeout)
        case Change.REPLACE:
            return engine.replace(one.id, timeout=timeout)
        case Change.REMOVE:
            return engine.remove(one.id, timeout=timeout)
