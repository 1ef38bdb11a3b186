"""The fields of a status report, as served at /status.

The field names are part of the interface: new ones may be added, but existing ones never change. A field is optional if
a member can omit it, because the member is closed, lacks the feature, or runs an older release.

Public functions return these reports as plain dictionaries, because a `TypedDict` cannot be assigned to one. This
module must not postpone its annotations, or `NotRequired` would have no effect at run time.
"""

from typing import NotRequired, TypedDict

# ------------------------------------------------------------------------------------------------------------- service


class ProblemStatus(TypedDict):
    """A problem that a running process has reported."""

    kind: str  # one of `KINDS` in _api/problems.py
    host: str | None
    pid: int | None
    age_s: float
    subject: NotRequired[str]  # the affected key or name; like `message`, only for clients that may see keys
    message: NotRequired[str]
    is_over: NotRequired[bool]  # only if this records an outage that has ended


class ScheduleStatus(TypedDict):
    """A scheduled job. Times are in Unix seconds."""

    name: str
    every: str | None  # an interval or a cron expression
    tz: str | None
    state: str  # "new", "running", "done" or "failed"
    is_failing: bool  # whether the last completed run failed
    is_late: bool  # whether a run has been due for five minutes, and no process has started it
    last_run: float | None
    next_run: float | None
    last_success: float | None
    duration_s: float | None  # of the last completed run
    failures: int
    error: NotRequired[str | None]  # only for clients that may see keys


class ServiceSummary(TypedDict, total=False):
    """What the store holds. A report has these fields if its process can read a key-value store."""

    applied_index: int  # the log position that the summary reflects; only members report it
    keys: int
    locks_held: int
    oldest_lock_s: float
    limits_refusing: int  # rate limits that refused a request in the last minute
    schedules: list[ScheduleStatus]
    problems: list[ProblemStatus]  # at most ten of each kind
    problem_counts: dict[str, int]  # by kind


class BackendMetric(TypedDict):
    """The fields of a `Metric` from _api/monitor.py."""

    name: str
    kind: str
    help: str
    value: float


class LeasedPrefix(TypedDict):
    """A `read_mostly` prefix in one group."""

    prefix: str
    group: int
    state: str  # "leased", or why it is not: the name of a `LeaseState`
    meaning: str


class StoreStatus(ServiceSummary):
    """The report of a store whose member, if it has one, runs in another process."""

    version: str
    pid: int
    error: str | None  # why a linearizable read failed
    metrics: list[BackendMetric]


# -------------------------------------------------------------------------------------------------------------- member


class NoticeStatus(TypedDict):
    """A condition that an operator should know about."""

    code: str
    members: list[int]  # the members that it concerns
    message: str


class PeerStatus(TypedDict):
    """The connection to another member. See `PeerInfo`."""

    id: int
    address: str
    connected: bool
    for_s: float  # how long `connected` has had its value
    trouble: str | None  # why the peer cannot be reached


class MemberAddresses(TypedDict):
    """Where a member of the group can be reached."""

    peer: str | None
    redis: str | None
    admin: str | None
    voter: NotRequired[bool]
    settings_id: NotRequired[int]  # its id in the settings, if it has rejoined under a new one


class GroupState(TypedDict):
    """A member's state in one of the groups on its host."""

    state: str
    term: int
    leader: int | None
    commit_index: int
    applied_index: int
    lease_remaining_ns: int
    grant_remaining_ns: int


class GroupLayout(TypedDict):
    """One of the groups that run in separate processes."""

    first_slot: int
    last_slot: int
    leader: int | None
    admins: dict[str, str]  # the configured addresses, by member id


class Layout(TypedDict):
    """A member's place in a store whose groups run in separate processes."""

    store: str
    group: int
    identity: NotRequired[str | None]  # differs between two clusters that claim to be the same group
    groups: NotRequired[list[GroupLayout]]  # missing if the member did not answer


class Lapse(TypedDict):
    """A period without a lease."""

    ago_s: float  # since it began
    duration_s: float
    term: int
    cause: str  # a key of `LAPSE_REASONS`
    reason: str  # the cause as a sentence
    quorum_reads: int  # reads that asked a quorum meanwhile
    next_leader: int | None
    group: NotRequired[int]
    holder: NotRequired[int | None]  # the member that had the lease; added by the admin page


class Histogram(TypedDict):
    """Counts of durations."""

    bounds_ns: list[int]  # the upper bound of each bucket
    counts: list[int]  # not cumulative; the last bucket has no bound
    sum_ns: int


class Memory(TypedDict):
    """The memory of the member's process."""

    resident_bytes: int
    limit_bytes: int


class StoreMemory(TypedDict):
    """The memory of the store, or of its fullest group."""

    used_bytes: int
    evictable_bytes: int
    limit_bytes: int


class Disk(TypedDict):
    """The member's files, and the file system that holds them."""

    log_bytes: int
    snapshot_bytes: int
    free_bytes: int
    size_bytes: int


class RoleEvent(TypedDict):
    """An event from the engine's log, such as a change of role."""

    at_ns: int  # on the lease clock
    event: str
    state: NotRequired[str]
    term: NotRequired[int]
    leader: NotRequired[int | None]


class MemberDetails(ServiceSummary, total=False):
    """The optional fields of a member's report. With several groups, the log and the lease are the first group's."""

    cluster: str
    started_ns: int  # on the lease clock
    directory: str
    redis_address: str | None
    dynamodb_address: str | None

    term: int
    leader: int | None
    leader_address: str | None
    commit_index: int
    first_index: int
    last_index: int
    lease_remaining_ns: int
    lease_duration_ns: int
    no_lease_reason: str  # only if the member has turned leases off because of its platform
    grant_remaining_ns: int
    failure: str | None  # why the member has stopped
    groups: list[GroupState]  # only if the host runs several

    notices: list[NoticeStatus]
    peers: list[PeerStatus]
    members: dict[str, MemberAddresses]  # by id
    layout: Layout
    events: list[RoleEvent]  # oldest first
    lapses: list[Lapse]  # oldest first

    counters: dict[str, int]
    histograms: dict[str, Histogram]
    lease_reads: dict[str, dict[str, int]]  # "hits" and "misses", for "python" and "dynamodb"
    # "hits" and "misses" of processes with shared=True. Not in `lease_reads`, where an older worker's `Collector` would
    # fail on an unknown name.
    worker_reads: dict[str, int]
    recent_reads: dict[str, int]  # "hits" and "misses" of workers and all other clients in the last minute
    memory: Memory
    store: StoreMemory
    disk: Disk
    evicted_keys: int
    pins: dict[str, int]  # "kept" for clients now, and "dropped" early so far
    read_mostly: list[LeasedPrefix]  # what clients have asked for, in the groups that this member leads
    lease_delayed_writes: int
    certificates: dict[str, float]  # when each file expires, in Unix time
    state_hash: str  # equal on members that have applied the same entries
    data_version: int  # the store's version
    redis: dict[str, int]  # counters of the Redis server
    redis_threads: list[dict[str, int]]
    dynamodb: dict[str, int]  # the number and size of stream records

    # Only with the test load of `tenure serve --exercise`:
    fences: dict[str, int]  # its calls, by outcome
    latencies: dict[str, dict[str, int]]  # see `Latencies.summary`
    leadership: dict[str, int]  # the term, and the times of its first write and first lease read


class MemberStatus(MemberDetails):
    """A member's report. Every release reports these fields, even after the member has closed."""

    version: str
    pid: int
    uptime_s: float
    member_id: int
    state: str
    lease_clock_ns: int  # when the report was made


class ObservedMember(MemberDetails, total=False):
    """What a command or another member knows of a member: its report, or whatever is known without one."""

    version: str
    pid: int
    uptime_s: float
    member_id: int
    state: str  # "connected" or "unreachable" if the member was not asked
    lease_clock_ns: int
    error: str  # why it did not answer
    voter: bool  # only if it was not asked
    overdue: bool  # whether a newer report was requested, and is late


type AnyMemberStatus = MemberStatus | ObservedMember


def add_fields(report: ServiceSummary, fields: ServiceSummary) -> None:
    """Like `report.update(fields)`, which type checkers reject unless both arguments have the same fields."""
    report.update(fields)
