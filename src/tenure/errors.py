"""The errors that tenure raises, all below `TenureError`. docs/errors.md lists them with their remedies.

Each class has a `code`, a short name that never changes, and `retryable`, which says whether the same call may succeed
later. Its attributes carry what a program needs, such as the leader to ask or the damaged file. Every error survives
pickling.

A call that raises `Refused` had no effect. One that raises `OutcomeUnknown` may have had one; so may a write that was
under way when its member failed or was closed. A `StorageError` ends the member that reported it.

The first paragraph of a docstring says what happened, and the rest what to do: `make reference` copies both.
"""

from __future__ import annotations

from typing import Any, ClassVar


class TenureError(Exception):
    """The base class of all errors of tenure."""

    code: ClassVar[str] = "error"
    retryable: ClassVar[bool] = False

    def __init__(self, message: str = "", /, **details: Any) -> None:
        super().__init__(message or self.code.replace("_", " "))
        self.details = details

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (type(self), self.args[0], self.details)


def _rebuild(kind: type[TenureError], message: str, details: dict[str, Any]) -> TenureError:
    return kind(message, **details)


class Refused(TenureError):
    """The call was not carried out and never will be.

    Repeating the call cannot do the work twice. Read the message for the reason.
    """

    code = "refused"


class NotLeader(Refused):
    """Only the leader can do this, and this member does not lead.

    Ask the member `leader` at `address`. Both are None while no leader is known; then wait and ask again.
    """

    code = "not_leader"
    retryable = True

    def __init__(self, message: str = "", /, *, leader: int | None = None, address: str | None = None) -> None:
        super().__init__(message, leader=leader, address=address)
        self.leader = leader
        self.address = address


class LeaseUnavailable(Refused):
    """No valid lease covers this instant. Never raised; kept for compatibility.

    `try_lease_read()` returns None instead, and `lease_read()` asks a quorum.
    """

    code = "lease_unavailable"
    retryable = True


class ClockUnavailable(LeaseUnavailable):
    """The clock for leases cannot be read. Never raised; kept for compatibility.

    A member without that clock holds no lease, and every read asks a quorum.
    """

    code = "clock_unavailable"
    retryable = False


class Overloaded(Refused):
    """A queue or a limit is full.

    Wait a little and repeat the call. `limit` names what is full.
    """

    code = "overloaded"
    retryable = True

    def __init__(self, message: str = "", /, *, limit: str | None = None) -> None:
        super().__init__(message, limit=limit)
        self.limit = limit


class StoreFull(Refused):
    """The store has reached `max_memory_bytes`, and the write would make it larger.

    Delete keys, or raise the limit with `CONFIG SET maxmemory` or a restart. Reads and deletions still work.
    """

    code = "store_full"
    retryable = True


class Conflict(Refused):
    """A key that the transaction had read was changed before the transaction was committed.

    Run the transaction again. `key` is the changed key, or the start of the changed range.
    """

    code = "conflict"
    retryable = True

    def __init__(self, message: str = "", /, *, key: bytes | None = None) -> None:
        super().__init__(message, key=key)
        self.key = key


class Compacted(Refused):
    """The changes after this version have been discarded.

    Read the current state with a snapshot, and watch from the version of that snapshot.
    """

    code = "compacted"


class SpansGroups(Refused):
    """A transaction or a call names keys of several groups. Nothing was changed.

    Give keys that are changed together the same `{tag}`. `groups` is the number of groups.
    """

    code = "spans_groups"

    def __init__(self, message: str = "", /, *, groups: int = 0) -> None:
        super().__init__(message, groups=groups)
        self.groups = groups


class ProposalRefused(Refused):
    """The group accepts no write at this moment: leadership or membership is changing.

    Repeat the call; the change usually ends within an election timeout.
    """

    code = "proposal_refused"
    retryable = True


class InvalidArgument(Refused, ValueError):
    """The call can never succeed with these arguments.

    Correct the argument that the message names; `details["field"]` has its name where there is one.
    """

    code = "invalid_argument"


class TooLarge(InvalidArgument):
    """A value is larger than its limit.

    Split the value, or raise the limit on all members. Compare `size_bytes` with `limit_bytes`.
    """

    code = "too_large"

    def __init__(self, message: str = "", /, *, size_bytes: int, limit_bytes: int) -> None:
        super().__init__(message, size_bytes=size_bytes, limit_bytes=limit_bytes)
        self.size_bytes = size_bytes
        self.limit_bytes = limit_bytes


class CommandFailed(Refused):
    """The state machine raised an exception for this command, so no member applies it.

    The message names the exception, and the leader's log has its traceback. Correct the state machine, or declare the
    exception with `@command(raises=...)`. `index` is the command's position in the log.
    """

    code = "command_failed"

    def __init__(self, message: str = "", /, *, index: int | None = None) -> None:
        super().__init__(message, index=index)
        self.index = index


class CommandUnavailable(Refused):
    """Some members run a version of the replicated class that lacks this command. Nothing was submitted.

    Finish the upgrade of `members`, or remove those that are gone for good. Then repeat the call.
    """

    code = "command_unavailable"
    retryable = True

    def __init__(self, message: str = "", /, *, members: tuple[int, ...] = ()) -> None:
        super().__init__(message, members=members)
        self.members = members


class CredentialsError(InvalidArgument):
    """A secret, certificate, key or token cannot be used.

    Correct the file `path` as the message says.
    """

    code = "credentials"

    def __init__(self, message: str = "", /, *, path: str | None = None, **more: Any) -> None:
        super().__init__(message, path=path, **more)
        self.path = path


class TlsUnavailable(Refused):
    """Python's OpenSSL library cannot be reached, so connections cannot be encrypted.

    Install the package that the message names.
    """

    code = "tls_unavailable"


class ChangeInProgress(Refused):
    """Another change of membership is not finished.

    Wait until it is applied, then repeat the call.
    """

    code = "change_in_progress"
    retryable = True


class WouldLoseQuorum(Refused):
    """The change would leave the group without a majority of voters that can be reached.

    Start the missing members first, or remove a member that is gone for good.
    """

    code = "would_lose_quorum"


class UnknownMember(InvalidArgument):
    """The group has no member with this id.

    List the members with `tenure members list`. `id` is the id that was asked for.
    """

    code = "unknown_member"

    def __init__(self, message: str = "", /, *, id: int) -> None:
        super().__init__(message, id=id)
        self.id = id


class AlreadyMember(InvalidArgument):
    """The id belongs to a member, or belonged to one that was removed.

    Choose an id that was never used. `id` is the id that was asked for.
    """

    code = "already_member"

    def __init__(self, message: str = "", /, *, id: int) -> None:
        super().__init__(message, id=id)
        self.id = id


class OtherGroup(Refused):
    """The host to be added has data of its own group. Nothing was changed.

    Start that host with an empty directory, and with all members in its settings or `--join`. If it joined as it is,
    it would lose its data. `id` and `address` name the host.
    """

    code = "other_group"

    def __init__(self, message: str = "", /, *, id: int, address: str) -> None:
        super().__init__(message, id=id, address=address)
        self.id = id
        self.address = address


class NotALearner(InvalidArgument):
    """Only a learner can be promoted, and this member is a voter.

    Nothing needs to be done: the member `id` votes already.
    """

    code = "not_a_learner"

    def __init__(self, message: str = "", /, *, id: int) -> None:
        super().__init__(message, id=id)
        self.id = id


class LearnerBehind(Refused):
    """The learner has not caught up with the leader, or cannot be reached.

    Wait and promote it again. If the message names an address, check that first. `id` is the learner.
    """

    code = "learner_behind"
    retryable = True

    def __init__(self, message: str = "", /, *, id: int) -> None:
        super().__init__(message, id=id)
        self.id = id


class Timeout(Refused, TimeoutError):
    """The time limit passed, and the call had no effect.

    Repeat the call, or allow more time. If a write may have had an effect, you get `OutcomeUnknown` instead.
    """

    code = "timeout"
    retryable = True


class LockHeld(Timeout):
    """Another client still had the lock when the time to wait for it was over. An outage raises a plain `Timeout`.

    Try again later, or wait longer. `lock.owner()` tells who has it.
    """


class OutcomeUnknown(TenureError):
    """The call was submitted, but no answer came. It may take effect now, later or never.

    Read the state before you repeat the call, unless the call may safely happen twice.
    """

    code = "outcome_unknown"

    def __init__(self, message: str = "", /, *, request_id: int | None = None) -> None:
        super().__init__(message, request_id=request_id)
        self.request_id = request_id


class Closed(Refused):
    """The store, engine or client was closed.

    Open a new one.
    """

    code = "closed"


class ForkedProcess(Refused):
    """This process was forked from the one that runs the member, and cannot use it.

    Open the member after the fork, or with `shared=True`.
    """

    code = "forked_process"


class MemberFailed(Refused):
    """The member has stopped.

    Remove the cause, which `cause` names by its error's code. After a full disk, an I/O error, or a lack of memory or
    descriptors, `tenure.open` then opens the member again by itself. Otherwise, restart the process.
    """

    code = "member_failed"

    def __init__(self, message: str = "", /, *, cause: str | None = None) -> None:
        super().__init__(message, cause=cause)
        self.cause = cause


class BegunAnew(MemberFailed):
    """This member lost its directory and founded a new group, although its old group still exists.

    To rejoin the old group, start the member with an empty directory, and with all members in its settings or
    `--join`. Writes since it lost its directory are in its current directory only, so keep a copy.
    """

    code = "begun_anew"


class StateDiverged(MemberFailed):
    """The member stopped because its state differs from the leader's at the same index.

    Keep a copy of the directory for analysis, and replace the member. The cause is a state machine that is not
    deterministic, or a fault in memory, disk or program. `index`, `own_hash` and `leader_hash` have the details. If the
    whole group has stopped at a command that raises, start the former code, or see the setting `skip_failing_up_to`.
    """

    code = "state_diverged"

    def __init__(
        self,
        message: str = "",
        /,
        *,
        index: int | None = None,
        own_hash: int | None = None,
        leader_hash: int | None = None,
    ) -> None:
        super().__init__(message, cause=self.code)
        self.details = {"index": index, "own_hash": own_hash, "leader_hash": leader_hash}
        self.index = index
        self.own_hash = own_hash
        self.leader_hash = leader_hash


class Unauthorized(Refused):
    """The admin token or the Redis password is missing or wrong, or PostgreSQL refuses the role.

    For the admin endpoint, pass `--token-file` or set `TENURE_ADMIN_TOKEN`. For a Redis address, give the password in
    the URL, in `TENURE_REDIS_PASSWORD` or to `tenure.connect`. For PostgreSQL, do what the message says.
    """

    code = "unauthorized"


class AddressUnavailable(Refused):
    """The member cannot listen on this address.

    Stop the program that uses `address`, or choose another one. `errno` has the system's reason.
    """

    code = "address_unavailable"
    retryable = True

    def __init__(self, message: str = "", /, *, address: str | None = None, errno: int | None = None) -> None:
        super().__init__(message, address=address, errno=errno)
        self.address = address
        self.errno = errno


class StorageError(TenureError):
    """The directory, the log or the disk cannot be relied on.

    Correct what the message names. `path` and `errno` say where and why, if known. If a running member has failed in
    this way, see `MemberFailed`.
    """

    code = "storage"

    def __init__(self, message: str = "", /, *, path: str | None = None, errno: int | None = None, **more: Any) -> None:
        super().__init__(message, path=path, errno=errno, **more)
        self.path = path
        self.errno = errno


class CorruptLog(StorageError):
    """The log or a snapshot is damaged, or another state machine wrote it. Nothing was changed.

    After damage, check the disk. If the other members have a leader, start this one with an empty directory, and with
    all members in its settings or `--join`. Otherwise keep the directory, and use `tenure recover`. `path` and `offset`
    name the place.
    """

    code = "corrupt_log"

    def __init__(self, message: str = "", /, *, path: str, offset: int, errno: int | None = None) -> None:
        super().__init__(message, path=path, errno=errno, offset=offset)
        self.offset = offset


class DirectoryLocked(StorageError):
    """Another process uses this directory.

    Stop that process. If both use `tenure.open`, they can pass `shared=True` instead. `pid` is the process, if known.
    """

    code = "directory_locked"
    retryable = True

    def __init__(self, message: str = "", /, *, path: str, pid: int | None = None, errno: int | None = None) -> None:
        super().__init__(message, path=path, errno=errno, pid=pid)
        self.pid = pid


class ForeignCluster(StorageError):
    """The directory belongs to another cluster or another member.

    Correct the directory, the cluster's name or the id. Compare `found` with `expected`.
    """

    code = "foreign_cluster"

    def __init__(self, message: str = "", /, *, path: str, found: str, expected: str, errno: int | None = None) -> None:
        super().__init__(message, path=path, errno=errno, found=found, expected=expected)
        self.found = found
        self.expected = expected


class NewerFormat(StorageError):
    """A newer version of tenure wrote this directory, or this store in PostgreSQL.

    Start the member with the newer version. This version reads formats up to `supported`; the directory has format
    `found`.
    """

    code = "newer_format"

    def __init__(
        self, message: str = "", /, *, path: str, found: int, supported: int, errno: int | None = None
    ) -> None:
        super().__init__(message, path=path, errno=errno, found=found, supported=supported)
        self.found = found
        self.supported = supported


class OlderFormat(StorageError):
    """An older version of tenure wrote this directory, and this version cannot read its format.

    Convert the directory with `tenure upgrade`. This version reads formats from `supported` on; the directory has
    format `found`.
    """

    code = "older_format"

    def __init__(
        self, message: str = "", /, *, path: str, found: int, supported: int, errno: int | None = None
    ) -> None:
        super().__init__(message, path=path, errno=errno, found=found, supported=supported)
        self.found = found
        self.supported = supported


class DiskFull(StorageError):
    """The disk has no space left for the log. Acknowledged writes are safe.

    Free some space. A store of `tenure.open` then goes on by itself. Start an engine or `tenure serve` again.
    """

    code = "disk_full"


class ProtocolError(TenureError):
    """A peer or a client sent something that the protocol does not allow. The connection was closed.

    Check what connects to this address, and which versions both sides have.
    """

    code = "protocol"


class HandshakeRefused(ProtocolError):
    """Two members refused to talk to each other. Never raised; kept for compatibility.

    `tenure status` shows refused members with the reason.
    """

    code = "handshake_refused"

    def __init__(self, message: str = "", /, *, reason: str | None = None) -> None:
        super().__init__(message, reason=reason)
        self.reason = reason
